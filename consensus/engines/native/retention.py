"""Decides which snapshots and log segments stay on disk after a compaction.

Raft needs only the newest snapshot and the log from its base on. Older files are the member's
history, from which ``consensus.backup.replay`` computes past states. They take no memory.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

import attrs

from consensus.engines.native.config import DriverConfig
from consensus.engines.native.snapshots.outgoing import KEPT_SHARE
from consensus.storage.snapshots import SnapshotStore
from consensus.storage.wal import WriteAheadLog

PROGRAM_SNAPSHOTS_MAX: Final = 5
"""Limits the disk space of a member whose program changes often between few commands."""
INTERVAL_SHARE: Final = 0.9
"""A snapshot begins a new interval of the history after this share of ``snapshot_entries``. Regular
snapshots can be a little closer than that number, because the log is compacted by whole entries."""


class _Point(NamedTuple):
    """The state of a snapshot, or the initial state."""

    log_index: int
    command_index: int


@attrs.frozen
class Retention:
    """Keeps ``history_snapshots`` whole intervals between snapshots, and the log since then.

    Within that history, it also keeps the snapshots with which the last programs have begun.
    """

    _config: DriverConfig
    _wal: WriteAheadLog
    _snapshots: SnapshotStore
    _program_changes: Callable[[], list[int]] = list

    def prune(self, base_index: int, stored_index: int) -> None:
        """Remove the files that are neither needed nor kept. It runs in the thread of the log.

        Args:
            base_index: Raft needs the entries after it.
            stored_index: the last entry whose state is in a snapshot, or in the machine's files.
        """
        count = self._config.history_snapshots
        stored = self._snapshots.readable() if count else []
        points = [_Point(0, 0), *(_Point(each.raft.index, each.command_index) for each in stored)]
        points = [each for each in points if self._wal.kept_after <= each.log_index <= stored_index]
        if count and points and points[-1].log_index == stored_index:
            kept = [each.log_index for each in self._spaced(points)[-count - 1 :]]
            first = kept[0]
            changes = self._program_changes()[-PROGRAM_SNAPSHOTS_MAX:]
            history = [point for point in points if point.log_index > first]
            kept += [point.log_index for point in history if point.command_index in changes]
        else:  # a machine on disk writes no snapshots, so its history is counted in segments
            ends = [end for end, _ in self._wal.full_segments() if end <= base_index]
            kept, first = [], base_index if count <= 1 else max(ends[: 1 - count], default=0)
        self._snapshots.remove_before(stored_index, kept)
        self._wal.purge_before(min(first, base_index))

    def _spaced(self, points: list[_Point]) -> list[_Point]:
        """Leave out points soon after another one, so that early snapshots keep the history."""
        config, segments = self._config, self._wal.full_segments()
        long_bytes = (config.log_bytes_max or config.segment_bytes) * (1 - KEPT_SHARE)
        spaced = points[:1]
        for point in points[1:]:
            last = spaced[-1]
            size = sum(size for end, size in segments if last.log_index < end <= point.log_index)
            commands = point.command_index - last.command_index
            is_long = commands >= INTERVAL_SHARE * config.snapshot_entries
            if is_long or size >= long_bytes:
                spaced.append(point)
        return spaced
