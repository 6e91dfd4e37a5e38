"""What a check of stored data has found: changes of the program, their data and their remedies."""

from __future__ import annotations

import enum
import sys
from collections import Counter, defaultdict
from pathlib import Path
from typing import Any, Final, NamedTuple, Self

from consensus.machines.method_adapter import MethodAdapter
from consensus.services.descriptions.severities import FindingKind, FindingSeverity

CHANGES_MAX: Final = 5
"""An error names so many changes."""
HOW_TO_ROLL_BACK: Final = (
    "To roll back, keep the newer release's declarations, and revert only its behaviour"
)


class Impact(enum.Enum):
    """What a change does to the data that it concerns."""

    WARNING = enum.auto()
    """It may be harmless."""
    UNLESS_ROLLBACK = enum.auto()
    """It is harmful, unless the group returns to an earlier program."""
    HARMFUL = enum.auto()
    """It would halt the member later, or give values another meaning."""
    FATAL = enum.auto()
    """The member could not load its state or apply its log."""


class Change(NamedTuple):
    """A change of the program, and what to do about it. Neither text quotes stored values."""

    text: str
    remedy: str
    needs_migration: bool = False
    """Stored values keep a type that the program no longer declares."""

    def __str__(self) -> str:
        return f"{self.text}. {self.remedy}" if self.remedy else self.text


class Finding(str):
    """A warning or a blocker from ``check_release``. As a string, it gives the cause and remedy.

    Attributes:
        severity: ``"blocker"`` if it would stop a rollout, and otherwise ``"warning"``.
        code: its kind, such as ``"broken-clients"``. Unlike the text, it stays the same in later
            releases of Raftyard, which may add new codes.
    """

    severity: str
    code: str

    def __new__(cls, text: str, severity: str, code: str) -> Self:
        finding = super().__new__(cls, text)
        finding.severity, finding.code = severity, code
        return finding

    def __getnewargs__(self) -> tuple[Any, ...]:
        return str(self), self.severity, self.code


def or_drop(*names: str) -> str:
    """Return the end of a remedy, which tells how to discard the data. No rollback needs that."""
    listed = ", ".join(f'"{name}"' for name in names)
    return (
        f"or, except in a rollback, discard the data with __dropped__ = [{listed}] in each machine"
    )


def first_few(texts: list[str]) -> list[str]:
    """Return the texts of changes as an error lists them."""
    if len(texts) <= CHANGES_MAX:
        return texts
    return [*texts[:CHANGES_MAX], f"and {len(texts) - CHANGES_MAX} more"]


def file_of(machine: type) -> str:
    """Return the file in which a machine's aliases belong, as its package names that file."""
    path = Path(getattr(sys.modules.get(machine.__module__), "__file__", None) or "")
    depth = machine.__module__.count(".") + 1 + (path.stem == "__init__")
    return "/".join(path.parts[-depth:]) or "the machine's module"


class Findings:
    """The findings of one check, each with its kind and the number of values in each place."""

    def __init__(self) -> None:
        self._places: defaultdict[Change, Counter[str]] = defaultdict(Counter)
        self._kinds: dict[Change, FindingKind] = {}
        self._unsettled: Counter[tuple[Change, str]] = Counter()
        self.count = 0
        """Rises with each call of ``add``."""
        self.has_data = False
        """Whether the program was compared with stored data."""
        self.changes_label = False
        self.is_rollback = False
        """Whether the group is known to have run this program under an earlier label."""
        self.has_pending_migrations = False
        self.exception: Exception | None = None
        """What the program has raised in the check. Its message may quote stored values."""
        self.row_key: Any = None
        """See ``IncompatibleProgram.row_key``."""
        self.states: dict[MethodAdapter, Any] = {}
        """The states that the check has decoded. They are complete unless there are errors."""
        self.sections: dict[str, Any] = {}
        """The services' states that the check has loaded in a handover, by their section."""

    def add(
        self, change: Change, place: str = "", kind: FindingKind = FindingKind.CHANGED_DATA
    ) -> None:
        """Count one value; ``place`` is empty if the finding is not about particular values."""
        self.count += 1
        self._places[change][place] += 1
        self._unsettled[change, place] += 1
        self.escalate(change, kind)

    def note(self, text: str, kind: FindingKind = FindingKind.INTENDED_EFFECT) -> None:
        """Add a finding without a remedy."""
        self.add(Change(text, ""), kind=kind)

    def escalate(self, change: Change, kind: FindingKind) -> None:
        """Give a finding this kind, unless it has a more severe kind in another place."""
        known = self._kinds.setdefault(change, kind)
        if known is not kind:
            self._kinds[change] = max(known, kind, key=self._severity)

    def settle(self, are_repeated: bool) -> None:
        """Keep the counts since the last call, unless their values will be read again."""
        if are_repeated:
            for (change, place), count in self._unsettled.items():
                self._places[change][place] -= count
        self._unsettled.clear()

    def leave_to_migration(self, place: str, text: str, unconverted: Counter[Change]) -> None:
        """Turn the warnings about old types in a place into notes that end with ``text``.

        ``unconverted`` counts the values there that the migration cannot reach.
        """
        for change, total in self.old_types_in(place).items():
            if (count := total - unconverted[change]) > 0:
                self.note(f"{change.text} ({count:,} in {place}){text}")
            del self._places[change][place]
            if not self._places[change]:
                del self._places[change], self._kinds[change]
        for change, count in unconverted.items():
            self.add(change, place)
            self._places[change][place] = count

    def old_types_in(self, place: str) -> Counter[Change]:
        """Count the values in a place that need a migration."""
        changes = (each for each in self.changes_in(place) if each.needs_migration)
        return Counter({each: max(self._places[each][place], 1) for each in changes})

    def is_error(self, change: Change) -> bool:
        return change in self._with(FindingSeverity.ERROR)

    def has(self, kind: FindingKind) -> bool:
        return kind in self._kinds.values()

    def changes_in(self, place: str) -> list[Change]:
        return [change for change, places in self._places.items() if place in places]

    def errors(self) -> list[str]:
        return list(map(self._text, self._with(FindingSeverity.ERROR)))

    def blockers(self) -> list[str]:
        return list(map(self._text, self._with(FindingSeverity.BLOCKER)))

    def blocker_summary(self) -> str:
        """Return in a few words why a deployment requires ``--force``, or ""."""
        kinds = dict.fromkeys(self._kinds[change] for change in self._with(FindingSeverity.BLOCKER))
        return "; ".join(kind.summary for kind in kinds)

    def warnings(self) -> list[Finding]:
        """Return what a check shows as warnings, which includes the blockers."""
        changes = self._with(FindingSeverity.WARNING, FindingSeverity.BLOCKER)
        return list(map(self._finding, changes))

    def notes(self) -> list[str]:
        return list(map(self._text, self._with(FindingSeverity.NOTE)))

    def causes(self, *kinds: FindingKind, except_in: str | None = None) -> dict[Change, str]:
        """Return the findings of some kinds without remedies, unless they are only in one place."""
        return {
            change: self._cause(change)
            for change, kind in self._kinds.items()
            if kind in kinds and self._places[change].keys() != {except_in}
        }

    def _severity(self, kind: FindingKind) -> FindingSeverity:
        return kind.severity(changes_label=self.changes_label)

    def _with(self, *severities: FindingSeverity) -> list[Change]:
        kinds = self._kinds.items()
        return [change for change, kind in kinds if self._severity(kind) in severities]

    def _finding(self, change: Change) -> Finding:
        kind = self._kinds[change]
        return Finding(self._text(change), self._severity(kind).name.lower(), kind.code)

    def _text(self, change: Change) -> str:
        is_missing_declarations = (
            self.is_rollback and self._kinds[change] is FindingKind.UNUSABLE_DATA
        )
        remedy = HOW_TO_ROLL_BACK if is_missing_declarations else change.remedy
        return str(Change(self._cause(change), remedy))

    def _cause(self, change: Change) -> str:
        counts = self._places[change].items()
        places = [f"{max(count, 1):,} in {place}" for place, count in counts if place]
        stored = f" (stored: {', '.join(places)})" if places else ""
        return f"{change.text}{stored}"
