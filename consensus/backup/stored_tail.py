"""Finds the end of the log in a data directory of the native engine.

An entry does not store the indexes of its commands. They are counted from the last snapshot record,
so the segments from that record's entry on are read. Commands are decoded only on request.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from consensus.backup.history import (
    StoredState,
    engine_of,
    paced,
    read_segments,
    stored_snapshots,
)
from consensus.backup.tail import LogTail
from consensus.backup.times import stored_offset_ms
from consensus.engines.native.proposals.batches import decode_batches, entry_command_count
from consensus.errors import StorageError
from consensus.member.durable import read_checkpoint
from consensus.raft.messages import LogEntry
from consensus.services.deduplication import headers
from consensus.storage.recovery import RecoveredLog
from consensus.types import Committed

_KEYED_HEADER: Final = re.compile(re.escape(headers.KEYED_KIND))


def read_tail(directory: Path) -> LogTail | None:
    """Return the end of the log; None if the caller must read the whole log.

    That is also the result for damaged or unreadable files, which ``read_history`` reports.
    """
    try:
        if engine_of(directory) != "native":
            return None
        snapshots = stored_snapshots(directory)
        states = list(snapshots)
        if checkpoint := read_checkpoint(directory):
            states.append(StoredState(checkpoint.position, checkpoint.chunks.__iter__))
        if not states:
            return None
        state = max(states, key=lambda candidate: candidate.position.index)
        offset_ms = stored_offset_ms(state.chunks())
        log, damage = read_segments(directory, only_last=True)
    except StorageError, OSError, ValueError:
        return None
    if damage:
        return None
    records = _Records(directory, log)
    commit_index = records.command_index_at(log.hard_state.commit_index)
    if snapshots:
        commit_index = max(commit_index, snapshots[-1].position.index)
    return LogTail(
        directory=directory,
        last_index=records.last_index,
        commit_index=commit_index,
        applied=state.position,
        offset_ms=offset_ms,
        logged_after=records.logged_after,
        index_of_key=records.index_of_key,
    )


class _Records:
    """The entries of some segments, whose commands are not decoded."""

    def __init__(self, directory: Path, log: RecoveredLog) -> None:
        self._directory = directory
        self._log = log
        self.last_index = self.command_index_at(log.last_index)

    def command_index_at(self, log_index: int) -> int:
        """Return the index of the last command up to an entry; at least that of the base."""
        entries = self._log.entries[: max(0, log_index - self._log.base.index)]
        return self._log.base.command_index + sum(map(entry_command_count, entries))

    def newest_first(self) -> Iterator[tuple[int, LogEntry]]:
        """Yield each entry with the index of its first command."""
        index = self.last_index + 1
        for entries in (self._log.entries, self._log.compacted or []):
            for entry in paced(reversed(entries)):
                index -= entry_command_count(entry)
                yield index, entry

    def logged_after(self, command_index: int) -> Iterator[Committed] | None:
        entries = []
        for index, entry in self.newest_first():
            entries.append(entry)
            if index <= command_index + 1:
                return decode_batches(reversed(entries), index)
        return None

    def index_of_key(self, header: bytes) -> int:
        return self._keys.get(header, 1)

    @functools.cached_property
    def _keys(self) -> dict[bytes, int]:
        """For each keyed header, the first command of the oldest entry that contains its bytes."""
        records = self
        if self._log.is_partial:
            try:
                records = _Records(self._directory, read_segments(self._directory)[0])
            except StorageError, OSError:
                return {}
        return {
            entry.data[found.start() : found.start() + headers.KEYED.size]: index
            for index, entry in records.newest_first()
            for found in _KEYED_HEADER.finditer(entry.data)
        }
