"""The write-ahead log: checksummed records in preallocated segments.

After a batch is synced, a sync marker is written at the beginning of the next block. It becomes
durable with the next sync, so after a power loss the last marker is at most one batch old: damage
of that last batch cannot be distinguished from a torn write. The next batch is written together
with the marker, so that each sync writes one place of the disk. See ``segments`` for the layout and
``recovery`` for reading it.

The term is also stored in the segment's first block, with the same sync: what a member has promised
in a term cannot be restored from its peers (see ``salvage``).

An entry whose index is not above the last one replaces the entry with that index and all after it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import takewhile
from typing import Final

from consensus.errors import StorageError
from consensus.raft.messages import LogEntry
from consensus.raft.ready import HardState
from consensus.runtime import failpoints
from consensus.runtime.system.file_errors import with_remedy
from consensus.storage.files import FileSystem, rename_damaged
from consensus.storage.records import Record, SnapshotRecord, encode, encode_sync_marker
from consensus.storage.recovery import LogDamaged, RecoveredLog, read_log
from consensus.storage.segments import (
    BLOCK_BYTES,
    INITIAL_END_OFFSET,
    NEXT_SEGMENT_OFFSET,
    SIZE_OFFSET,
    TERM_OFFSETS,
    Segment,
    next_block,
    read_term,
    segment_name,
    segment_numbers,
    size_with,
    write_field,
    write_header,
)

SEGMENT_BYTES: Final = 64 * 1024 * 1024
FIRST_SEGMENTS_BYTES: Final = {1: 512 * 1024, 2: 8 * 1024 * 1024}
"""Sizes of the first segments by number, so that a log with few entries takes little space."""


class WriteAheadLog:
    """The log of one member on disk.

    If the file system fails, all methods raise ``StorageError`` from then on. Nothing is retried:
    what is on disk is unknown after a failed write or sync.

    Args:
        files: the directory of the segments.
        group_id: the log of another group is refused.
    """

    def __init__(
        self, files: FileSystem, *, group_id: int = 0, segment_bytes: int = SEGMENT_BYTES
    ) -> None:
        self._files = files
        self._group_id = group_id
        self._segment_bytes = segment_bytes
        self._segments: list[Segment] = []
        self._capacity = 0  # bytes that the last segment may hold
        self._failure = ""
        self._hard_state = HardState()
        self._last_index = 0
        self._next_term_field = 0
        self._stored_term = -1
        self.kept_after = 0  # the segments have all entries after this index
        self.damaged_files: list[str] = []  # new names of the segments that `reset` has kept

    def open(self) -> RecoveredLog:
        """Read the log and prepare it for ``append``.

        Raises:
            LogDamaged: synced records cannot be read; nothing was changed on disk.
            StorageError: the log is of another group or version.
        """
        with self._handle_errors("opening"):
            recovered, self._segments = read_log(self._files, self._group_id)
            stored_term = read_term(self._files)
            recovered.stored_term = stored_term or 0
            self._hard_state = recovered.hard_state
            self._last_index, self.kept_after = recovered.last_index, recovered.kept_after
            if self._segments:
                self._capacity = min(self._segment_bytes, self._segments[-1].file.size())
                self._sync_recovered(self._segments[-1], recovered.stored_term)
            else:
                self._add_segment(1, encode(recovered.base))
        return recovered

    def append(self, records: Sequence[Record]) -> None:
        """Write records and sync them, with one write and one sync."""
        if not records:
            return
        data = b"".join(map(encode, records))
        if self._failure:
            raise StorageError(self._failure)
        try:  # faster than ``_handle_errors``
            if size_with(self._segments[-1].end, len(data)) > self._capacity:
                self._add_segment(self._segments[-1].number + 1, b"", len(data))
            segment = self._segments[-1]
            failpoints.hit("wal.before_write")
            start, data = next_block(segment.end), segment.sync_marker + data
            segment.file.write(start, data)
            for record in reversed(records):
                if isinstance(record, HardState) and record.term > self._stored_term:
                    self._write_term(segment, record.term)
            failpoints.hit("wal.before_sync")
            segment.file.sync()
            failpoints.hit("wal.after_sync")
            self._write_sync_marker(segment, start + len(data))
        except OSError as error:
            raise self._failed("writing", error) from error
        for record in records:
            if isinstance(record, LogEntry):
                self._last_index = record.index
            elif isinstance(record, HardState):
                self._hard_state = record
            else:
                self._last_index = max(self._last_index, record.index)
        segment.last_index = max(segment.last_index, self._last_index)

    def full_segments(self) -> list[tuple[int, int]]:
        """Return the last index and the size of each segment but the last, the oldest first."""
        return [(segment.last_index, segment.end) for segment in self._segments[:-1]]

    def purge_before(self, index: int) -> None:
        """Remove segments without entries after ``index``, which a snapshot covers."""
        with self._handle_errors("shortening"):
            failpoints.hit("wal.before_release")
            covered = list(
                takewhile(lambda segment: segment.last_index <= index, self._segments[:-1])
            )
            if covered:
                self._segments[-1].file.sync()  # the marker after the record of that snapshot
                for segment in covered:
                    segment.file.close()
                    self._files.remove(segment_name(segment.number))
                del self._segments[: len(covered)]
                self.kept_after = max(self.kept_after, *(each.last_index for each in covered))
                self._files.sync_names()

    def reset(
        self, base: SnapshotRecord, hard_state: HardState, *, keep_files: bool = False
    ) -> None:
        """Replace the log by an empty one that begins after a snapshot.

        Args:
            keep_files: rename the old segments, which are damaged, instead of removing them.
        """
        with self._handle_errors("replacing"):
            failpoints.hit("wal.before_replace")
            old_numbers = segment_numbers(self._files)
            old_segments, self._segments = self._segments, []
            self._hard_state, self._last_index = hard_state, base.index
            self.kept_after = base.index
            self._add_segment(old_numbers[-1] + 1 if old_numbers else 1, encode(base))
            for segment in old_segments:
                segment.file.close()
            for name in map(segment_name, old_numbers):
                if keep_files:
                    self.damaged_files.append(rename_damaged(self._files, name))
                else:
                    self._files.remove(name)
            self._files.sync_names()
            failpoints.hit("wal.after_replace")

    def salvage(self, damage: LogDamaged) -> RecoveredLog:
        """Reset a damaged log to the entries before the damage (see ``reset_unreliable``).

        Raises:
            LogDamaged: the last term is unknown; nothing was changed on disk.
        """
        with self._handle_errors("salvaging"):
            term = read_term(self._files)
        if term is None:
            raise damage
        return self.reset_unreliable(damage.recovered, term)

    def reset_unreliable(self, recovered: RecoveredLog, term: int) -> RecoveredLog:
        """Reset the log to entries after which acknowledged ones and votes may be missing.

        ``term`` is the last one in which this member may have voted; the new one is above it. The
        hard state stores that the member needs repair (see ``Core.repairing``).
        """
        kept = RecoveredLog() if recovered.base_missing else recovered
        lost_term = max(term, kept.hard_state.term, kept.last_term)
        kept.hard_state = HardState(
            lost_term + 1, None, kept.hard_state.commit_index, lost_term=lost_term
        )
        kept.is_partial = False
        self.reset(kept.base, kept.hard_state, keep_files=True)
        self.append(kept.entries)
        return kept

    def close(self) -> None:
        """Close the segments."""
        for segment in self._segments:
            segment.file.close()
        self._segments = []

    # -- inside -------------------------------------------------------------------------------

    def _add_segment(self, number: int, snapshot_record: bytes, batch_bytes: int = 0) -> None:
        """Create a segment; ``snapshot_record`` is empty unless the log begins here."""
        failpoints.hit("wal.before_segment")
        file = self._files.open(segment_name(number))
        initial = snapshot_record + encode(self._hard_state)
        end = BLOCK_BYTES + len(initial)
        segment = Segment(number, file, end)
        self._capacity = min(self._segment_bytes, FIRST_SEGMENTS_BYTES.get(number, SEGMENT_BYTES))
        file.resize(max(self._capacity, size_with(end, batch_bytes)))
        previous_end = 0 if snapshot_record else self._segments[-1].end
        write_header(file, number, self._group_id, previous_end)
        file.write(BLOCK_BYTES, initial)
        self._write_term(segment, self._hard_state.term)
        file.sync()
        # From here on, initial records that cannot be read are damage, not an unfinished segment.
        write_field(file, INITIAL_END_OFFSET, number, end)
        write_field(file, SIZE_OFFSET, number, file.size())
        file.sync()
        self._write_sync_marker(segment, end)
        self._files.sync_names()
        if self._segments:
            previous = self._segments[-1].file
            write_field(previous, NEXT_SEGMENT_OFFSET, number, 0)
            previous.sync()
        self._segments.append(segment)
        failpoints.hit("wal.after_segment")

    def _sync_recovered(self, segment: Segment, stored_term: int) -> None:
        """Make what was read durable, and write its sync marker.

        A crash may have left a record that was never synced, without the term in the first block.
        """
        segment.file.sync()
        self._write_sync_marker(segment, segment.end)
        current = read_term(self._files)  # again, as the segment now counts as used
        if current is None or self._hard_state.term > current:
            for _ in TERM_OFFSETS:
                self._write_term(segment, max(stored_term, self._hard_state.term))
        segment.file.sync()

    @staticmethod
    def _write_sync_marker(segment: Segment, end: int) -> None:
        """Write that the records up to ``end`` are synced."""
        segment.end = end
        segment.sync_marker = encode_sync_marker(segment.number, end)
        segment.file.write(next_block(end), segment.sync_marker)

    def _write_term(self, segment: Segment, term: int) -> None:
        self._next_term_field = 1 - self._next_term_field
        self._stored_term = term
        write_field(segment.file, TERM_OFFSETS[self._next_term_field], segment.number, term)

    @contextmanager
    def _handle_errors(self, action: str) -> Iterator[None]:
        """Convert errors of the file system, and refuse all further operations after one."""
        if self._failure:
            raise StorageError(self._failure)
        try:
            yield
        except OSError as error:
            raise self._failed(action, error) from error

    def _failed(self, action: str, error: OSError) -> StorageError:
        failure = f"{action} the log failed: {error}; the node must stop"
        self._failure = with_remedy(failure, error.errno)
        return StorageError(self._failure)
