"""Problems of a running member, for its log and its status."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from consensus.problems import Code, Problem, remedy_of
from consensus.runtime.logs import get_logger
from consensus.services.descriptions.findings import Change

log = get_logger(__name__)

ReportProblem = Callable[[str, str], None]
"""See ``Problems.report``."""


class Problems:
    """The current problem of each topic."""

    def __init__(self) -> None:
        self.uncertain: tuple[str, ...] = ()
        """Problems whose topics begin like this are warnings, which the health check ignores."""
        self._problems: dict[str, Problem] = {}

    def texts(self) -> tuple[Problem, ...]:
        return tuple(
            problem.as_warning() if topic.startswith(self.uncertain) else problem
            for topic, problem in self._problems.items()
        )

    def report(self, topic: str, problem: str | None) -> None:
        """Set the problem of a topic, and log it if it is new; None or "" means it is solved."""
        if not problem:
            self._problems.pop(topic, None)
            return
        problem = Problem.of(problem)
        if topic not in self._problems:
            log.warning(problem.text, code=problem.code.value)
        self._problems[topic] = problem

    def warn(self, kind: str, causes: Mapping[Change, str]) -> None:
        """Set all problems of one kind to warnings, each with a cause and its change's remedy."""
        self.replace(kind, {change: _warning(change, cause) for change, cause in causes.items()})

    def replace(self, kind: str, problems: Mapping[Any, str]) -> None:
        """Set all problems of one kind, by their topics."""
        current = {f"{kind}: {topic}": problem for topic, problem in problems.items()}
        solved = {topic: "" for topic in self._problems if topic.startswith(f"{kind}: ")}
        for topic, problem in {**solved, **current}.items():
            self.report(topic, problem)


def _warning(change: Change, cause: str) -> Problem:
    """Return the ``program-changed`` warning for one change to the program.

    Its message says how to correct the change. Its ``remedy`` field also has the general advice for
    this problem code, which says how to deploy the correction.
    """
    fields = Problem(Code.PROGRAM_CHANGED, f"{cause}. {change.remedy}").to_json()
    fields["cause"] = cause
    fields["remedy"] = f"{change.remedy}. {remedy_of(Code.PROGRAM_CHANGED)}"
    return Problem.from_json(fields)
