"""Problems of a running member, for its log and its status."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from consensus.runtime.logs import get_logger

log = get_logger(__name__)

WARNING: Final = "warning: "

ReportProblem = Callable[[str, str], None]
"""See ``Problems.report``."""


class Problems:
    """The current problem of each topic. Their texts must not quote the state or arguments."""

    def __init__(self) -> None:
        self.uncertain: tuple[str, ...] = ()
        """Problems whose topics begin like this are warnings, which the health check ignores."""
        self._texts: dict[str, str] = {}

    def texts(self) -> tuple[str, ...]:
        return tuple(
            WARNING + text.removeprefix(WARNING) if topic.startswith(self.uncertain) else text
            for topic, text in self._texts.items()
        )

    def report(self, topic: str, problem: str) -> None:
        """Set the problem of a topic, and log it if it is new; "" means that it is solved."""
        if not problem:
            self._texts.pop(topic, None)
        elif topic not in self._texts:
            log.warning(problem.removeprefix(WARNING))
        if problem:
            self._texts[topic] = problem

    def warn(self, kind: str, warnings: Mapping[Any, str]) -> None:
        """Set all problems of one kind to warnings, by their topics."""
        self.replace(kind, {str(topic): WARNING + text for topic, text in warnings.items()})

    def replace(self, kind: str, problems: Mapping[str, str]) -> None:
        """Set all problems of one kind, by their topics."""
        current = {f"{kind}: {topic}": problem for topic, problem in problems.items()}
        solved = {topic: "" for topic in self._texts if topic.startswith(f"{kind}: ")}
        for topic, problem in {**solved, **current}.items():
            self.report(topic, problem)
