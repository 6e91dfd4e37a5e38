"""Postpones log compaction while only the log has the changes to a class attribute.

A fixed program recovers these changes by replaying the log, so no snapshot or checkpoint may
replace it. But the attribute may be a harmless cache, and the log is held in memory, so the
postponement has a limit. Backups and snapshots for other members leave the log alone, and continue.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from operator import attrgetter
from typing import Final

from consensus.errors import SnapshotFailed
from consensus.types import Entry

KEPT_BYTES_MAX: Final = 64 * 1024 * 1024

_command_of: Final = attrgetter("command")


class KeptLog:
    """Counts the commands since the last complete snapshot. After a restart, the replay counts."""

    def __init__(self, has_unstored_changes: Callable[[], bool]) -> None:
        self._has_unstored_changes = has_unstored_changes
        self._bytes = 0

    def add(self, entries: Sequence[Entry]) -> None:
        self._bytes += sum(map(len, map(_command_of, entries)))

    def check_compaction(self) -> None:
        """Raise ``SnapshotFailed`` unless a snapshot of the current state may replace the log.

        No command may run between this call and the snapshot, or its change would be lost.
        """
        if not self._has_unstored_changes():
            self._bytes = 0
        elif self._bytes < KEPT_BYTES_MAX:
            raise SnapshotFailed(
                "a snapshot would lose the changes to a class attribute; see the member's status"
            )
