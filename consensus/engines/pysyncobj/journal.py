"""The log on disk, with PySyncObj's journal interface.

PySyncObj's own journal has no checksums, loses entries if the process is killed during compaction,
and is limited to 4 GiB. This one appends checksummed records to segment files, and compaction only
deletes whole segments. Term and vote are in a file of their own, which is replaced atomically.

PySyncObj never syncs, and a sync in each of its calls would cost one for every entry. New entries,
term and vote therefore become durable together, in ``sync``. Nothing may rely on them before that:
the driver syncs before each tick, in which a leader counts its own log towards a majority, and the
transport holds back acknowledgements and votes. Deletions are durable when their method returns.

``sync`` may run in another thread, as long as the journal is only read meanwhile.
"""

from __future__ import annotations

import contextlib
import json
import os
import struct
from pathlib import Path
from typing import Any, Final, overload

import attrs
from pysyncobj.journal import Journal

from consensus.errors import StorageError
from consensus.runtime.checksums import crc32c
from consensus.runtime.logs import get_logger
from consensus.runtime.system import forksafety
from consensus.runtime.system.files import matching_files
from consensus.storage.durable import replace_text, sync_data, sync_directory

log = get_logger(__name__)

LogEntry = tuple[bytes, int, int]  # command, index and term, in PySyncObj's order

SEGMENT_BYTES: Final = 8 * 1024 * 1024
SEGMENT_MAGIC: Final = b"RYSEG\x00\x00\x01"
META_VERSION: Final = 1
SECTOR_BYTES: Final = 512

_HEADER: Final = struct.Struct("<IQQ")  # command length, index, term
_CHECKSUMS: Final = struct.Struct("<II")  # CRC32C of the header, CRC32C of the command
_COMMAND_OFFSET: Final = _HEADER.size + _CHECKSUMS.size

REMEDY: Final = (
    "Move the data directory aside, and let the member join again from its peers while all of "
    "them run; a group of one must be restored from a copy"
)


@attrs.define(slots=True)
class JournalSegment:
    """A segment file: the index of its first entry, and its size in bytes."""

    path: Path
    first_index: int
    size: int


def _decode_record(data: bytes, offset: int) -> LogEntry | None:
    """Return the entry at ``offset``; None if it is incomplete.

    Raises ``ValueError`` if it is damaged.
    """
    start = offset + _COMMAND_OFFSET
    if start > len(data):
        return None
    header = data[offset : offset + _HEADER.size]
    length, index, term = _HEADER.unpack(header)
    header_checksum, command_checksum = _CHECKSUMS.unpack_from(data, offset + _HEADER.size)
    if crc32c(header) != header_checksum:
        raise ValueError("a record whose header is damaged")
    command = data[start : start + length]
    if len(command) < length:
        return None
    if crc32c(command) != command_checksum:
        raise ValueError("a record whose checksum does not match")
    return command, index, term


def _has_hole(data: bytes, offset: int) -> bool:
    """Return whether a sector at or after the record at ``offset`` has not reached the disk.

    Such a sector reads as zeros from the first record that is missing in it. A later write may have
    been kept, so the zeros can end with that record. Records themselves neither end with a zero nor
    contain long runs of zeros, because frames are text. No header consists only of zeros. A command
    of one byte is too short to tear, and one flipped bit can make it zero.
    """
    sector_end = offset + SECTOR_BYTES - offset % SECTOR_BYTES
    header, start = data[offset : offset + _HEADER.size], offset + _COMMAND_OFFSET
    header_checksum, _ = _CHECKSUMS.unpack_from(data, offset + _HEADER.size)
    length, _, _ = _HEADER.unpack(header)
    return (
        not any(data[offset : min(sector_end, start)])
        or (crc32c(header) == header_checksum and length > 1 and not data[start + length - 1])
        or data.find(bytes(SECTOR_BYTES), offset) >= 0
        or not data[-1]
    )


class SegmentJournal(Journal):  # type: ignore[misc]
    """PySyncObj's ``Journal`` over segment files; damaged ones raise ``StorageError``."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._entries: list[LogEntry] = []
        self._segments: list[JournalSegment] = []
        self._fd: int | None = None
        self._meta_path = directory / "term.json"
        self._term = 0
        self._voted_for: str | None = None
        self._commit_index = 1
        self._stored_commit_index = 1
        self._is_meta_due = False
        self._unsynced_bytes = 0  # at the end of the last segment
        self._sync_error: OSError | None = None
        self.bytes = 0  # total size of the commands in memory
        self.joining = True
        """Whether the member began without its log or its vote, and has not caught up since."""
        self._load_meta()
        self._load_segments()
        self.joining = self.joining or not self._entries

    # -- PySyncObj's interface ----------------------------------------------------------------

    def add(self, command: bytes, idx: int, term: int) -> None:
        if not self._segments or self._segments[-1].size >= SEGMENT_BYTES:
            self._add_segment(idx)
        segment = self._segments[-1]
        header = _HEADER.pack(len(command), idx, term)
        checksums = _CHECKSUMS.pack(crc32c(header), crc32c(command))
        record = header + checksums + command
        assert self._fd is not None
        written = os.write(self._fd, record)
        if written != len(record):
            os.ftruncate(self._fd, segment.size)
            raise OSError(f"{segment.path}: wrote {written} of {len(record)} bytes")
        segment.size += len(record)
        self._unsynced_bytes += len(record)
        self._entries.append((command, idx, term))
        self.bytes += len(command)

    def clear(self) -> None:
        self._commit_index = 1  # the stored one must never be ahead of the durable log
        self._is_meta_due = True
        self.sync()
        self._close_file()
        for segment in reversed(self._segments):
            self._remove(segment)
        self._segments.clear()
        self._entries.clear()
        self.bytes = 0

    def deleteEntriesFrom(self, entryFrom: int) -> None:
        """Delete the entry at a position in the list, and all after it."""
        deleted = self._entries[entryFrom:]
        if not deleted:
            return
        self.sync()
        del self._entries[entryFrom:]
        self._close_file()
        for command, index, _ in reversed(deleted):
            segment = self._segments[-1]
            segment.size -= _COMMAND_OFFSET + len(command)
            self.bytes -= len(command)
            if index == segment.first_index:
                self._remove(self._segments.pop())
        if self._segments:
            os.truncate(self._segments[-1].path, self._segments[-1].size)
            self._open_file(self._segments[-1])
            self._sync_segment()  # or a power loss could mix deleted and new records

    def deleteEntriesTo(self, entryTo: int) -> None:
        """Delete the entries before a position: from memory all, from disk whole segments."""
        if entryTo <= 0:
            return
        self.bytes -= sum(len(entry[0]) for entry in self._entries[:entryTo])
        del self._entries[:entryTo]
        while (
            self._entries
            and len(self._segments) > 1
            and self._segments[1].first_index <= self.first_index
        ):
            self._remove(self._segments.pop(0))

    @overload
    def __getitem__(self, idx: int) -> LogEntry: ...
    @overload
    def __getitem__(self, idx: slice) -> list[LogEntry]: ...
    def __getitem__(self, idx: int | slice) -> LogEntry | list[LogEntry]:
        return self._entries[idx]

    def __len__(self) -> int:
        return len(self._entries)

    def _destroy(self) -> None:
        try:
            self.onOneSecondTimer()
            self.sync()
        finally:
            self._close_file()

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:
        self._commit_index = raftCommitIndex

    def getRaftCommitIndex(self) -> int:
        return self._commit_index

    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:
        self._term = term
        self._voted_for = votedForNodeId
        self._is_meta_due = True

    def getCurrentTerm(self) -> int:
        return self._term

    def getVotedForNodeId(self) -> str | None:
        """Return the address of the member that got this member's vote in the stored term."""
        return self._voted_for

    def onOneSecondTimer(self) -> None:
        if self._commit_index != self._stored_commit_index:
            self._is_meta_due = True

    # -- durability ---------------------------------------------------------------------------

    @property
    def is_synced(self) -> bool:
        """Whether all entries, the term and the vote would survive a power loss."""
        return not (self._unsynced_bytes or self._is_meta_due or self._sync_error)

    def sync(self) -> None:
        """Make the entries durable, and then term, vote and commit index."""
        if self._sync_error is not None:
            raise self._sync_error
        if self._unsynced_bytes:
            self._sync_segment()
        if self._is_meta_due:
            self._store_meta()

    def sync_all(self) -> None:
        """Make the files durable at startup: a killed process may have left them in the cache."""
        for segment in self._segments:
            with segment.path.open("ab") as file:
                sync_data(file.fileno())
        sync_directory(self._directory)
        self._store_meta()

    def set_joined(self) -> None:
        """Record that the member has caught up."""
        self.joining = False
        self._is_meta_due = True

    # -- access by log index ------------------------------------------------------------------

    @property
    def first_index(self) -> int:
        """Index of the first entry; 0 if the log is empty."""
        return self._entries[0][1] if self._entries else 0

    @property
    def last_index(self) -> int:
        """Index of the last entry; 0 if the log is empty."""
        return self._entries[-1][1] if self._entries else 0

    @property
    def end(self) -> tuple[int, int]:
        """Term and index of the last entry, by which Raft compares logs."""
        return self.term_at(self.last_index) or 0, self.last_index

    def term_at(self, index: int) -> int | None:
        """Return the term of an entry; None if the log does not have it."""
        offset = index - self.first_index
        return self._entries[offset][2] if 0 <= offset < len(self._entries) else None

    def first_index_of_term(self, index: int) -> int:
        """Return the first index with the same term as the entry at ``index``."""
        term = self.term_at(index)
        while self.term_at(index - 1) == term:
            index -= 1
        return index

    def start_with(self, previous: LogEntry, last: LogEntry) -> None:
        """Make the log begin with the last two entries of a snapshot.

        Later entries are kept if the log has the snapshot's last entry. Otherwise the log is older
        than the snapshot or conflicts with it, and is deleted.
        """
        if self.first_index > previous[1]:
            raise StorageError(
                f"{self._directory}: the log begins at entry {self.first_index}, but the snapshot "
                f"ends at {last[1]}: entries between them are missing. {REMEDY}"
            )
        if self.term_at(last[1]) == last[2] and self.term_at(previous[1]) == previous[2]:
            self.deleteEntriesTo(previous[1] - self.first_index)
        else:
            self.clear()
            self.add(*previous)
            self.add(*last)
        self._commit_index = max(self._commit_index, last[1])

    # -- files --------------------------------------------------------------------------------

    def _sync_segment(self) -> None:
        """Sync the last segment. A failure is final, because a retry could only seem to succeed.

        The system may drop the data that it failed to write, or keep it only in its cache. The
        records are therefore cut off, so that the next start does not take them for durable.
        """
        assert self._fd is not None
        try:
            sync_data(self._fd)
        except OSError as error:
            self._sync_error = error
            with contextlib.suppress(OSError):
                os.ftruncate(self._fd, self._segments[-1].size - self._unsynced_bytes)
            raise
        self._unsynced_bytes = 0

    def _remove(self, segment: JournalSegment) -> None:
        segment.path.unlink(missing_ok=True)
        sync_directory(self._directory)  # one by one, so that a power loss leaves no gap

    def _add_segment(self, first_index: int) -> None:
        self.sync()  # only the last segment may have a torn write
        self._close_file()
        path = self._directory / f"log-{first_index:020d}.seg"
        path.touch(0o600)
        path.write_bytes(SEGMENT_MAGIC)
        segment = JournalSegment(path, first_index, len(SEGMENT_MAGIC))
        self._segments.append(segment)
        self._open_file(segment)
        self._sync_segment()
        sync_directory(self._directory)

    def _open_file(self, segment: JournalSegment) -> None:
        descriptor = os.open(segment.path, os.O_WRONLY | os.O_APPEND | os.O_CLOEXEC)
        self._fd = forksafety.close_in_children(descriptor)

    def _close_file(self) -> None:
        if self._fd is not None:
            forksafety.forget(self._fd)
            os.close(self._fd)
            self._fd = None

    def _store_meta(self) -> None:
        data = {
            "version": META_VERSION,
            "current_term": self._term,
            "voted_for": self._voted_for,
            "commit_index": self._commit_index,
            "joining": self.joining,
        }
        replace_text(self._meta_path, json.dumps(data))
        self._stored_commit_index = self._commit_index
        self._is_meta_due = False

    def _load_meta(self) -> None:
        if not self._meta_path.exists():
            return
        try:
            data: dict[str, Any] = json.loads(self._meta_path.read_text())
            if data["version"] != META_VERSION:
                raise ValueError(f"version {data['version']}, this program knows {META_VERSION}")
            self._term = int(data["current_term"])
            self._voted_for = data["voted_for"]
            self._commit_index = self._stored_commit_index = int(data["commit_index"])
            self.joining = bool(data.get("joining"))  # releases before 0.13 did not store it
        except (ValueError, KeyError, TypeError) as error:
            raise StorageError(
                f"{self._meta_path} (term and vote) cannot be read: {error}. {REMEDY}"
            ) from None

    def _load_segments(self) -> None:
        paths = sorted(matching_files(self._directory, "log-*.seg"))
        for path in paths:
            segment = self._load_segment(path, is_last=path == paths[-1])
            if segment.first_index:
                self._segments.append(segment)
            else:
                path.unlink()
        if self._segments:
            self._open_file(self._segments[-1])

    def _load_segment(self, path: Path, *, is_last: bool) -> JournalSegment:
        """Read a segment's entries; a torn write at the end of the last segment is cut off."""
        data = path.read_bytes()
        offset = len(SEGMENT_MAGIC)
        segment = JournalSegment(path, 0, offset)
        if not data.startswith(SEGMENT_MAGIC):
            if is_last and len(data.rstrip(b"\0")) < offset:
                return segment
            raise StorageError(f"{path} is not a log segment of this version. {REMEDY}")
        try:
            while offset < len(data):
                try:
                    entry = _decode_record(data, offset)
                except ValueError:
                    # A power loss leaves holes, but never up to the stored commit index.
                    if max(self.last_index, 1) < self._commit_index or not _has_hole(data, offset):
                        raise
                    entry = None
                if entry is None and is_last:
                    log.warning("truncated a torn write", file=str(path), offset=offset)
                    os.truncate(path, offset)
                    break
                if entry is None:
                    raise ValueError("an incomplete record")
                command, index, _ = entry
                if self._entries and index != self.last_index + 1:
                    raise ValueError(f"entry {index} after entry {self.last_index}")
                segment.first_index = segment.first_index or index
                self._entries.append(entry)
                self.bytes += len(command)
                offset += _COMMAND_OFFSET + len(command)
        except ValueError as error:
            raise StorageError(f"{path} has {error} at offset {offset}. {REMEDY}") from None
        segment.size = offset
        return segment
