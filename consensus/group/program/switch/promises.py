"""``promises.json``: where a member waits to learn whether a Begin drops commands (invariant 8).

A start may apply the log again, and may not know at first that the deciding step is committed. So
a promise stays on disk until the member's stored state has passed that step.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Final, NamedTuple

from consensus.group.program.switch.entries import LabelledCommand, steps_in
from consensus.group.program.switch.rules import Kind, SwitchState, SwitchStep
from consensus.storage.json_file import JsonFile
from consensus.types import Committed

FILE: Final = JsonFile(
    "promises.json",
    remedy="Without it, this member could apply a command that the group has dropped. Remove the "
    "file, start the member and rebuild it",
)


class Promise(NamedTuple):
    """The member passes no entry after ``applied_max`` before the decision.

    Args:
        step_index: the step that the deciding step names.
        label: the group's label after that step.
    """

    step_index: int
    applied_max: int
    label: str


class Promises:
    """One member's promises. ``unapplied`` returns the committed entries that it has not passed."""

    def __init__(self, unapplied: Callable[[], Iterable[Committed]]) -> None:
        self._unapplied = unapplied
        self._directory: Path | None = None
        self._stored: list[Promise] = []
        self._decided: set[Promise] = set()
        self.dropped: list[range] = []
        """The indexes of the entries that a Begin drops. A replay assigns them."""

    def load(self, directory: Path | None) -> None:
        """Read the file; raise ``StorageError`` if it is damaged."""
        self._directory = directory
        self._stored = FILE.read(directory, _parse) or []

    def add(self, promise: Promise, stored: SwitchState) -> None:
        """Store a promise, and forget those that the ``stored`` state has passed.

        It blocks, and raises ``OSError`` if the disk fails.
        """
        if all(each.step_index != promise.step_index for each in self._stored):
            kept = [each for each in self._stored if each.step_index >= stored.step_index]
            FILE.write(self._directory, {"format": 1, "promises": [*kept, promise]})
            self._stored = [*kept, promise]

    def undecided(self, applied: SwitchState) -> list[Promise]:
        """Look for decisions in the log, and return the promises that still bind the member.

        A member that has applied a later step has passed the decision. It must not look further,
        because it could find a repetition of the Begin, which has no effect.
        """
        ahead = [each for each in self._stored if each.step_index >= applied.step_index]
        return [each for each in ahead if not self._is_decided(each)]

    def _is_decided(self, promise: Promise) -> bool:
        if promise in self._decided:
            return True
        for index, step in steps_in(self._unapplied()):
            if step.decides(promise.step_index):
                self._decided.add(promise)
                if step.drops_after:
                    self.dropped.append(range(step.drops_after + 1, index))
                return True
        return False

    def drops(self, index: int) -> bool:
        """Return whether a later Begin drops the command or the step at ``index``."""
        return any(index in indexes for indexes in self.dropped)

    def drops_entry(self, index: int, content: SwitchStep | LabelledCommand) -> bool:
        """Like ``drops``, for any entry. Votes and corrections of the clock keep their effect."""
        is_framework = isinstance(content, LabelledCommand) and content.kind is Kind.FRAMEWORK
        return not is_framework and self.drops(index)


def _parse(stored: dict[str, Any]) -> list[Promise]:
    if stored["format"] != 1:
        raise ValueError("it has the format of a later release")
    return [Promise(*fields) for fields in stored["promises"]]
