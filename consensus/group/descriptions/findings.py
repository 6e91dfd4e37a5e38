"""What a check of stored data has found: changes of the program, their data and their remedies."""

from __future__ import annotations

import enum
from collections import Counter, defaultdict
from typing import Any, NamedTuple

from consensus.machines.method_adapter import MethodAdapter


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


class Findings:
    """The changes that concern stored data, each with the number of values in each place."""

    def __init__(self) -> None:
        self._places: defaultdict[Change, Counter[str]] = defaultdict(Counter)
        self._refused: set[Change] = set()
        self.obstacles: list[Change] = []
        """The obstacles to a rolling restart. A member that starts does not look for them."""
        self.changes_label = False
        self.lacks_trial = False
        """The migrations could not be tried."""
        self.lacks_migration = False
        """A change in a state needs a migration, but its machine has no new version."""
        self.notes: list[str] = []
        """Intended effects that the operator should know before the deployment."""
        self.states: dict[MethodAdapter, Any] = {}
        """The states that the check has decoded. They are complete unless a change is refused."""

    def add(self, change: Change, place: str, *, refuses: bool = False) -> None:
        """Count one value; ``place`` is empty if the data could not be searched."""
        self._places[change][place] += 1
        if refuses:
            self._refused.add(change)

    def is_refused(self, change: Change) -> bool:
        return change in self._refused

    def changes_in(self, place: str) -> list[Change]:
        return [change for change, places in self._places.items() if place in places]

    def refusals(self) -> list[str]:
        return [self._text(each) for each in self._places if each in self._refused]

    def warnings(self, except_in: str | None = None) -> dict[Change, str]:
        """Return the text of each warning that concerns another place than ``except_in``."""
        return {
            change: self._text(change)
            for change, places in self._places.items()
            if change not in self._refused and places.keys() != {except_in}
        }

    def all_warnings(self) -> list[str]:
        """Return the warnings about stored data, and the obstacles to a rolling restart."""
        return [*self.warnings().values(), *map(str, self.obstacles)]

    def _text(self, change: Change) -> str:
        # The reader of a large state decodes some values more than once.
        places = [
            f"up to {count} in {place}" if count > 1 else f"1 in {place}"
            for place, count in self._places[change].items()
            if place
        ]
        stored = f" (stored: {', '.join(places)})" if places else ""
        return f"{change.text}{stored}. {change.remedy}"
