"""Reads a write-ahead log at start, and distinguishes torn writes from damage.

A write that a crash interrupted was never acknowledged and is removed. Everything that was synced
may have been acknowledged: if it cannot be read, that is damage, which is never removed silently
(Alagappan and others, "Protocol-Aware Recovery for Consensus-Based Storage", FAST 2018). It is
damage if

* a record is bad and a later sync marker covers it;
* a segment does not end where the header of the next one says;
* a file is shorter than it was made, or the segment after the last one is missing.

An error of the system is not damage, even a read error; see ``runtime.system.file_errors``.
"""

from __future__ import annotations

from itertools import zip_longest

import attrs

from consensus.errors import DataDamaged
from consensus.raft.messages import LogEntry
from consensus.raft.ready import HardState
from consensus.storage.files import File, FileSystem, rename_damaged
from consensus.storage.records import Record, SnapshotRecord
from consensus.storage.segments import (
    INITIAL_END_OFFSET,
    RecordReader,
    Segment,
    count_torn_bytes,
    has_next,
    is_synced_beyond,
    is_truncated,
    is_unused,
    read_field,
    read_header,
    segment_name,
    segment_numbers,
    zero_tail,
)


class LogDamaged(DataDamaged):
    """A synced record cannot be read. ``recovered`` has the records before it."""

    def __init__(self, segment: str, offset: int, problem: str, recovered: RecoveredLog) -> None:
        super().__init__(f"log segment {segment} is damaged at offset {offset}: {problem}")
        self.segment = segment
        self.offset = offset
        self.recovered = recovered


@attrs.define(slots=True)
class RecoveredLog:
    """The contents of a log.

    Once older segments are purged, the first segment does not begin with a snapshot record
    (``is_partial``). Its entries count only if a later snapshot record, written before the purge,
    says where the log begins; ``base_missing`` is set until that is read.

    ``stored_term`` is the term in the segment's first block. If it is above that of the records,
    the last batch is missing, and with it possibly a vote.
    """

    base: SnapshotRecord = attrs.field(factory=lambda: SnapshotRecord(0, 0))
    hard_state: HardState = attrs.field(factory=HardState)
    entries: list[LogEntry] = attrs.field(factory=list)
    torn_bytes: int = 0
    is_partial: bool = False
    base_missing: bool = False
    stored_term: int = 0
    kept_after: int = attrs.field(default=0, eq=False)
    """The segments still have all entries after this index, which may be before ``base``."""
    compacted: list[LogEntry] | None = None
    """If it is a list, it receives the entries up to ``base`` that the segments still have."""

    @property
    def last_index(self) -> int:
        """Index of the last entry, or of the snapshot if there is none."""
        return self.entries[-1].index if self.entries else self.base.index

    @property
    def last_term(self) -> int:
        """Term of the last entry, or of the snapshot if there is none."""
        return self.entries[-1].term if self.entries else self.base.term

    def term_at(self, index: int) -> int | None:
        """Return the term of an entry or of the snapshot; None if the log does not have it."""
        offset = index - self.base.index
        if offset == 0:
            return self.base.term
        return self.entries[offset - 1].term if 0 < offset <= len(self.entries) else None

    def add(self, record: Record) -> None:
        """Apply the next record; raises ``ValueError`` if entries before it are missing."""
        match record:
            case HardState():
                self.hard_state = record
            case SnapshotRecord():
                self._set_base(record)
            case LogEntry():
                self._add_entry(record)

    def _add_entry(self, entry: LogEntry) -> None:
        keep = entry.index - self.base.index - 1
        if keep > len(self.entries) or (keep < 0 and self.base_missing):
            if not self.is_partial:
                raise ValueError(f"index {entry.index} follows index {self.last_index}")
            self.base, self.entries = SnapshotRecord(entry.index - 1, 0), []
            self.base_missing = True
            self._forget_compacted(self.base.index)
        elif keep >= 0:
            del self.entries[keep:]
        else:
            return  # the snapshot covers it
        self.entries.append(entry)

    def _forget_compacted(self, index: int) -> None:
        self.kept_after = index
        if self.compacted is not None:
            self.compacted.clear()

    def _set_base(self, base: SnapshotRecord) -> None:
        covered = base.index - self.base.index
        if covered < 0:
            return
        if covered:
            matches = self.term_at(base.index) == base.term
            if not matches:
                self._forget_compacted(base.index)
            elif self.compacted is not None:
                self.compacted += self.entries[:covered]
            self.entries = self.entries[covered:] if matches else []
        self.base = base
        self.base_missing = False


@attrs.define(slots=True)
class _SegmentFile:
    """A segment that may be part of the log, and what is wrong with its first block."""

    number: int
    file: File
    previous_end: int
    problem: str


def read_log(
    files: FileSystem, group_id: int, *, with_compacted: bool = False
) -> tuple[RecoveredLog, list[Segment]]:
    """Read all segments of the log; remove a torn write and segments that were replaced.

    Args:
        with_compacted: fill ``RecoveredLog.compacted``.

    Raises:
        LogDamaged: synced records cannot be read.
        StorageError: the log is of another group or version.
        OSError: the file system failed.
    """
    opened: list[File] = []
    try:
        found, unneeded = _find_segments(files, group_id, opened)
        is_partial = bool(found) and found[0].previous_end != 0
        recovered = RecoveredLog(is_partial=is_partial, base_missing=is_partial)
        recovered.compacted = [] if with_compacted else None
        segments = [
            _read_segment(segment, following, recovered)
            for segment, following in zip_longest(found, found[1:])
        ]
        if recovered.base_missing:
            first = segment_name(found[0].number)
            raise LogDamaged(first, 0, "the segments before it are missing", recovered)
        for number in unneeded:
            # A repair that was interrupted has not yet renamed the log that it replaces.
            if recovered.hard_state.lost_term and number < found[0].number:
                rename_damaged(files, segment_name(number))
            else:
                files.remove(segment_name(number))
    except BaseException:
        for file in opened:
            file.close()
        raise
    return recovered, segments


def _find_segments(
    files: FileSystem, group_id: int, opened: list[File]
) -> tuple[list[_SegmentFile], list[int]]:
    """Open the segments of the log; also return the numbers of older and unfinished ones."""
    found: list[_SegmentFile] = []
    unfinished: list[int] = []
    numbers = segment_numbers(files)
    while numbers and not (found and numbers[-1] != found[0].number - 1):
        number = numbers.pop()
        file = files.open(segment_name(number))
        opened.append(file)
        previous_end, problem = read_header(file, number, group_id)
        may_be_unfinished = not found and (bool(numbers) or number == 1)
        if may_be_unfinished and is_unused(file, number):
            file.close()
            unfinished.append(number)
            continue
        found.insert(0, _SegmentFile(number, file, previous_end, problem))
        if previous_end == 0 and not problem:
            break
    return found, numbers + unfinished


def _read_segment(
    segment: _SegmentFile, following: _SegmentFile | None, recovered: RecoveredLog
) -> Segment:
    """Add the records of a segment to ``recovered``; remove a torn write from the last segment."""
    file, number, name = segment.file, segment.number, segment_name(segment.number)
    if segment.problem:
        raise LogDamaged(name, 0, segment.problem, recovered)
    expected_end = None
    if following is not None and not following.problem:
        expected_end = following.previous_end
    reader = RecordReader(file, number, expected_end)
    offset = end = reader.offset
    try:
        while (record := reader.next()) is not None:
            recovered.add(record)
            offset = end = reader.offset
        offset, problem = reader.offset, reader.problem
    except ValueError as error:
        problem = str(error)
    if following is None:
        recovered.torn_bytes = count_torn_bytes(file, offset)
        damaged = offset < (read_field(file, INITIAL_END_OFFSET, number) or 0) or (
            recovered.torn_bytes > 0 and is_synced_beyond(file, number, offset)
        )
        if is_truncated(file, number):
            problem, damaged = f"the file ends at {file.size()}, before its end", True
        elif has_next(file, number):
            problem, damaged = "the next segment is missing", True
    else:
        damaged = bool(problem) or (expected_end is not None and offset < expected_end)
    if damaged:
        raise LogDamaged(name, offset, problem or "the record is missing", recovered)
    if following is None:
        if recovered.torn_bytes:
            zero_tail(file, offset, recovered.torn_bytes)
        file.assume_zeros_from(offset)
    return Segment(number, file, end, recovered.last_index)
