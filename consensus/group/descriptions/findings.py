"""What a check of stored data has found: changes of the program, their data and their remedies."""

from __future__ import annotations

import enum
import sys
from collections import Counter, defaultdict
from pathlib import Path
from typing import Any, Final, NamedTuple

from consensus.machines.method_adapter import MethodAdapter

CHANGES_MAX: Final = 5
"""An error names so many changes."""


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
        return f"{self.text}. {self.remedy}"


def or_drop(*names: str) -> str:
    """Return the end of a remedy, which tells how to give up the data."""
    listed = ", ".join(f'"{name}"' for name in names)
    return f"or give up the data with __dropped__ = [{listed}] in each machine that has them"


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
    """The changes that concern stored data, each with the number of values in each place."""

    def __init__(self) -> None:
        self._places: defaultdict[Change, Counter[str]] = defaultdict(Counter)
        self._refused: set[Change] = set()
        self._unsettled: Counter[tuple[Change, str]] = Counter()
        self.count = 0
        """Rises with each call of ``add``."""
        self.obstacles: list[Change] = []
        """The obstacles to a rolling restart. A member that starts does not look for them."""
        self.changes_label = False
        self.lacks_trial = False
        """The migrations could not be tried."""
        self.lacks_migration = False
        """A change in a state needs a migration, but its machine has no new version."""
        self.doubt = ""
        """A further finding for which a deployment needs ``--force``."""
        self.notes: list[str] = []
        """Intended effects that the operator should know before the deployment."""
        self.states: dict[MethodAdapter, Any] = {}
        """The states that the check has decoded. They are complete unless a change is refused."""

    def add(self, change: Change, place: str, *, refuses: bool = False) -> None:
        """Count one value; ``place`` is empty if the data could not be searched."""
        self.count += 1
        self._places[change][place] += 1
        self._unsettled[change, place] += 1
        if refuses:
            self._refused.add(change)

    def settle(self, are_repeated: bool) -> None:
        """Keep the counts since the last call, unless their values will be read again."""
        for (change, place), count in self._unsettled.items() if are_repeated else ():
            self._places[change][place] -= count
        self._unsettled.clear()

    def leave_to_migration(self, place: str, migration: str) -> None:
        """Turn the warnings about former types in a place into notes."""
        for change in self.changes_in(place):
            if change.needs_migration:
                count = self._places[change].pop(place)
                self.notes.append(
                    f"{change.text} ({count:,} in {place}) until {migration} converts it"
                )
                if not self._places[change]:
                    del self._places[change]

    def is_refused(self, change: Change) -> bool:
        return change in self._refused

    def changes_in(self, place: str) -> list[Change]:
        return [change for change, places in self._places.items() if place in places]

    def refusals(self) -> list[str]:
        return [self._text(each) for each in self._places if each in self._refused]

    def doubts(self) -> list[str]:
        """Return the findings for which a deployment needs ``--force``, without their remedies."""
        changes = self._places if self.lacks_migration else ()
        former_types = [self._cause(each) for each in changes if each.needs_migration]
        return [*former_types, self.doubt] if self.doubt else former_types

    def warnings(self, except_in: str | None = None) -> dict[Change, str]:
        """Return the text of each warning that concerns another place than ``except_in``."""
        return {
            change: self._text(change)
            for change, places in self._places.items()
            if change not in self._refused and places.keys() != {except_in}
        }

    def causes(self, except_in: str | None = None) -> dict[Change, str]:
        """Return what ``warnings`` returns, without the remedies."""
        return {change: self._cause(change) for change in self.warnings(except_in)}

    def all_warnings(self) -> list[str]:
        """Return the warnings about stored data, and the obstacles to a rolling restart."""
        return [*self.warnings().values(), *map(str, self.obstacles)]

    def _text(self, change: Change) -> str:
        return f"{self._cause(change)}. {change.remedy}"

    def _cause(self, change: Change) -> str:
        counts = self._places[change].items()
        places = [f"{max(count, 1):,} in {place}" for place, count in counts if place]
        stored = f" (stored: {', '.join(places)})" if places else ""
        return f"{change.text}{stored}"
