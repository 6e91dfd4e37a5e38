"""Knows whether a member's program has needed a fix under the group's label.

A program that halts, or cannot save its state, can begin no switch. Its fix has to apply the log
again, so changed code in that replay is expected. ``group.json`` has the record, because
``applying.json`` forgets a halt if a later run ends before it has reached the command.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from consensus.services.failures.notes import read_applying


class FixRecord:
    """What the last run has recorded, and what this run records for the next."""

    def __init__(self) -> None:
        self.is_expected = False
        """Whether the last run has left a command that stops it, or an unstorable state."""
        self._halt_index = 0

    def load(self, directory: Path, stored: Mapping[str, int]) -> None:
        """Take the ``fields`` of the last run, before the member applies a command."""
        stopped_at = read_applying(directory)
        self._halt_index = stopped_at[-1] if stopped_at else stored.get("halt_index", 0)
        self.is_expected = bool(self._halt_index or stored.get("is_unstorable"))

    def fields(self, applied_index: int, *, is_unstorable: bool) -> dict[str, int]:
        """Return the fields for the file. A halt counts until its command has been applied."""
        fields = {}
        if applied_index < self._halt_index:
            fields["halt_index"] = self._halt_index
        if is_unstorable:
            fields["is_unstorable"] = True
        return fields
