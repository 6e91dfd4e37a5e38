"""What needs an operator's attention: each problem has a stable code, a severity and a text.

``Code`` is the catalogue. A code never changes its meaning, but a text may change with each
release.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, Self

from consensus.problems.codes import Code, Severity

__all__ = ["Code", "Problem", "Severity"]

_WARNING_PREFIX: Final = "warning: "

_own_remedies: Final[dict[Code, str]] = {}


def use_remedies(remedies: Mapping[Code, str]) -> None:
    """Give the problems that this process creates other remedies than those of their codes."""
    _own_remedies.update(remedies)


def remedy_of(code: Code) -> str:
    """Return the usual remedy for a problem of this process."""
    return _own_remedies.get(code, code.remedy)


class Problem(str):
    """Something that needs attention. As a string it is its text, after "warning: " for a warning.

    Args:
        code: its kind.
        text: what has happened. It quotes no stored values and no arguments.
        subjects: the names of what it concerns, such as members or an attribute.
        severity: by default that of the code.

    Attributes:
        cause: the text without the remedy, with which some texts end.
    """

    code: Code
    text: str
    subjects: tuple[str, ...]
    severity: Severity
    cause: str
    _remedy: str

    def __new__(
        cls, code: Code, text: str, subjects: Iterable[str] = (), severity: Severity | None = None
    ) -> Self:
        severity = severity or code.severity
        problem = super().__new__(
            cls, _WARNING_PREFIX + text if severity is Severity.WARNING else text
        )
        problem.code, problem.text, problem.severity = code, text, severity
        problem.subjects = tuple(subjects)
        problem.cause, problem._remedy = text, remedy_of(code)
        return problem

    def __getnewargs__(self) -> tuple[Any, ...]:
        return self.code, self.text, self.subjects, self.severity

    @classmethod
    def of(cls, text: str) -> Problem:
        """Return a problem unchanged, or read a plain text, such as that of a machine."""
        if isinstance(text, Problem):
            return text
        severity = Severity.WARNING if text.startswith(_WARNING_PREFIX) else Severity.ERROR
        return cls(Code.OTHER, text.removeprefix(_WARNING_PREFIX), severity=severity)

    @property
    def is_warning(self) -> bool:
        """Whether only a strict health check fails."""
        return self.severity is Severity.WARNING

    @property
    def remedy(self) -> str:
        """What to do: the advice for this situation, or else the remedy of the code."""
        return self._remedy

    def as_warning(self) -> Problem:
        """Return this problem with the severity of a warning."""
        return Problem.from_json(self.to_json() | {"severity": Severity.WARNING})

    def to_json(self) -> dict[str, Any]:
        """Return the fields as JSON values."""
        return {
            "code": self.code.value,
            "severity": self.severity.value,
            "text": self.text,
            "subjects": list(self.subjects),
            "cause": self.cause,
            "remedy": self.remedy,
        }

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Problem:
        """Read the result of ``to_json``. A code of a later release becomes ``OTHER``."""
        code = next((each for each in Code if each == fields["code"]), Code.OTHER)
        problem = cls(code, fields["text"], fields["subjects"], Severity(fields["severity"]))
        problem.cause = fields.get("cause", problem.text)
        problem._remedy = fields.get("remedy", remedy_of(code))
        return problem


def advised(code: Code, cause: str, subjects: Iterable[str] = (), *, remedy: str = "") -> Problem:
    """Return a problem whose text ends with its remedy, as a log line or an exception needs it.

    A ``remedy`` that depends on the situation replaces that of the code. It has no full stop.
    """
    advice = remedy or remedy_of(code).removesuffix(".")
    problem = Problem(code, f"{cause}. {advice}", subjects)
    problem.cause, problem._remedy = cause, f"{advice}."
    return problem


def with_addresses(problem: Problem, addresses: Mapping[str, str]) -> Problem:
    """Add its address to each name that ``Replica.create`` has generated, which nobody knows.

    Quoted names stay as they are, because the reader copies them into commands and arguments.
    """

    def located(text: str) -> str:
        def add_address(found: re.Match[str]) -> str:
            address = addresses.get(found[0], "")
            return found[0] if address in text else f"{found[0]} ({address})"

        return re.sub(r"`[^`]*`|(?<![\w'\"/=-])member-[0-9a-f]{10}\b(?! at )", add_address, text)

    fields = problem.to_json()
    changed = {name: located(fields[name]) for name in ("text", "cause", "remedy")}
    return Problem.from_json(fields | changed) if fields | changed != fields else problem


def cause_of(message: str | Exception) -> str:
    """Return a text, a problem or an error without the remedy that ``advised`` has appended."""
    first = message.args[0] if isinstance(message, Exception) and message.args else message
    return first.cause if isinstance(first, Problem) else str(message)


def problem_fields(problems: Sequence[str]) -> dict[str, Any]:
    """Return the fields in which a status or a health check has its problems as JSON."""
    details = [Problem.of(problem).to_json() for problem in problems]
    return {"problems": [*map(str, problems)], "problem_details": details}


def problems_in(answer: Mapping[str, Any]) -> tuple[Problem, ...]:
    """Read the result of ``problem_fields``."""
    return tuple(map(Problem.from_json, answer.get("problem_details", ())))
