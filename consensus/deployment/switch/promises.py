"""Stores a member's promises not to apply commands that a switch may drop (invariant 8).

The Begin step of a switch can drop commands at the end of the log if no member has applied them.
Each member first *promises* to apply none of them until the log has the *decision*: that Begin, or
the step Keep. ``drops`` runs this protocol.

After a restart, the member may replay its log before it knows that the decision is committed. So a
promise stays in ``promises.json`` until the member's saved state is past the decision.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Final, NamedTuple

from consensus.deployment.switch.entries import LabelledCommand, steps_in
from consensus.deployment.switch.rules import Kind, SwitchState, SwitchStep
from consensus.storage.json_file import JsonFile
from consensus.types import Committed

FILE: Final = JsonFile(
    "promises.json",
    remedy="Without it, this member could apply a command that the group has dropped. Remove the "
    "file, start the member and rebuild it",
)


class Promise(NamedTuple):
    """A promise to pass no entry after ``applied_max`` until the log has the decision.

    Args:
        step_index: the index of the last step before the promise. The deciding step refers to it.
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
        """The ranges of indexes that a Begin drops. An offline replay sets them directly."""

    def load(self, directory: Path | None) -> None:
        """Read the file; raise ``StorageError`` if it is damaged."""
        self._directory = directory
        self._stored = FILE.read(directory, _parse) or []

    def add(self, promise: Promise, stored: SwitchState) -> None:
        """Store a promise, and forget those that the member's saved state (``stored``) is past.

        It blocks, and raises ``OSError`` if the disk fails.
        """
        if all(each.step_index != promise.step_index for each in self._stored):
            kept = [each for each in self._stored if each.step_index >= stored.step_index]
            FILE.write(self._directory, {"format": 1, "promises": [*kept, promise]})
            self._stored = [*kept, promise]

    def undecided(self, applied: SwitchState) -> list[Promise]:
        """Look for decisions in the log, and return the promises that still bind the member.

        A member that has applied a later step is past the decision. It must not search further,
        because it could mistake a duplicate Begin, which has no effect, for the decision.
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
        """Like ``drops``, except that failure votes and clock corrections are never dropped."""
        is_framework = isinstance(content, LabelledCommand) and content.kind is Kind.FRAMEWORK
        return not is_framework and self.drops(index)


def _parse(stored: dict[str, Any]) -> list[Promise]:
    if stored["format"] != 1:
        raise ValueError("it has the format of a later release")
    return [Promise(*fields) for fields in stored["promises"]]
