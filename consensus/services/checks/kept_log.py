"""Postpones log compaction while only the log leads to the right state.

That is so after a change to a class attribute that is not stored, and after a replay with another
program. The right program recovers the state by replaying the log, so no snapshot or checkpoint may
replace it. But the cause may be harmless, and the log is held in memory, so the postponement has a
limit. Backups and snapshots for other members leave the log alone, and continue.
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
    """Counts the commands since the last complete snapshot. After a restart, the replay counts.

    Args:
        needs_log: ``Attachment.needs_log`` for the applied index.
        on_compaction: called before a snapshot or checkpoint replaces the log.
    """

    def __init__(self, needs_log: Callable[[], bool], on_compaction: Callable[[], None]) -> None:
        self._needs_log = needs_log
        self._on_compaction = on_compaction
        self.total_bytes = 0
        """The size of all commands since startup."""
        self._replaced_bytes = 0

    def add(self, entries: Sequence[Entry]) -> None:
        self.total_bytes += sum(map(len, map(_command_of, entries)))

    def check_compaction(self) -> None:
        """Raise ``SnapshotFailed`` unless a snapshot of the current state may replace the log.

        No command may run between this call and the snapshot, or its change would be lost.
        """
        if not self._needs_log():
            self._replaced_bytes = self.total_bytes
        elif self.total_bytes - self._replaced_bytes < KEPT_BYTES_MAX:
            raise SnapshotFailed(
                "the log is kept, because a snapshot would lose the changes to a class attribute "
                "or keep the result of a wrong replay; see the member's status"
            )
        self._on_compaction()
