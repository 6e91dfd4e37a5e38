"""Layout of a write-ahead log segment, and reading its records.

    block 0    header: magic, version, group, number, end of the previous segment; checksum
               fields, each with a segment number, a value and a checksum:
                 the end of the initial records, written once they are synced
                 the size of the file
                 the term, in two fields that are written alternately
                 the number of the next segment, once that is in use
    block 1    initial records: the snapshot record, if the log begins here, and the hard state
    then       batches of records, each at the beginning of a block
    rest       zeros, up to the end of the preallocated file

A batch begins with a sync marker, which says that the previous batch is synced, and where it ends.
The marker is also written on its own, as soon as that batch is synced. A batch and its marker are
in different blocks, so that one damaged block cannot destroy both.

The log begins in the segment whose header has no end of a previous one (zero): older segments were
replaced.
"""

from __future__ import annotations

import re
import struct
from typing import Final

import attrs

from consensus.errors import StorageError
from consensus.storage.files import File, FileSystem
from consensus.storage.records import (
    HEADER,
    SYNC_MARKER_BYTES,
    Record,
    SnapshotRecord,
    crc32c,
    decode_body,
    decode_sync_marker,
)

BLOCK_BYTES: Final = 4096
INITIAL_END_OFFSET: Final = 512
SIZE_OFFSET: Final = 1024
TERM_OFFSETS: Final = (1536, 2048)
NEXT_SEGMENT_OFFSET: Final = 2560
FIELD_OFFSETS: Final = (INITIAL_END_OFFSET, SIZE_OFFSET, *TERM_OFFSETS, NEXT_SEGMENT_OFFSET)
MAGIC: Final = b"RAFTYARD-WAL\n"
FORMAT_VERSION: Final = 3  # version 1 had one command in an entry, version 2 no sync markers
READ_BYTES: Final = 4 * 1024 * 1024

_SEGMENT_HEADER: Final = struct.Struct("<16sIIQQ")
_FIELD: Final = struct.Struct("<QQ")  # segment number, value
_CHECKSUM_BYTES: Final = 4
_ZEROS: Final = bytes(256 * 1024)
_NAME: Final = re.compile(r"^(\d{20})\.wal$")


@attrs.define(slots=True)
class Segment:
    """A segment of the log: the end of its records, and the index of its last entry.

    ``sync_marker`` stands after the last batch, and is written again with the next one.
    """

    number: int
    file: File
    end: int
    last_index: int = 0
    sync_marker: bytes = b""


def segment_name(number: int) -> str:
    """Return the file name of a segment; names sort by number."""
    return f"{number:020d}.wal"


def segment_numbers(files: FileSystem) -> list[int]:
    """Return the numbers of all segments in a directory, ascending."""
    return sorted(int(match[1]) for name in files.names() if (match := _NAME.match(name)))


def write_header(file: File, number: int, group_id: int, previous_end: int) -> None:
    """Write the header of a segment."""
    header = _SEGMENT_HEADER.pack(MAGIC, FORMAT_VERSION, group_id, number, previous_end)
    _write_checked(file, 0, header)


def read_header(file: File, number: int, group_id: int) -> tuple[int, str]:
    """Return the end of the previous segment, and what is wrong with the header.

    Raises ``StorageError`` if the segment is of another group or version.
    """
    header = _read_checked(file, 0, _SEGMENT_HEADER.size)
    if header is None:
        return 0, "its first block does not match its checksum"
    magic, version, group, found, previous_end = _SEGMENT_HEADER.unpack(header)
    if magic.rstrip(b"\0") != MAGIC:
        return 0, "it is not a log segment"
    if version != FORMAT_VERSION:
        raise StorageError(
            f"the log has format version {version}; this program reads version {FORMAT_VERSION}. "
            "The release that wrote it can still make a backup, to be restored with this one"
        )
    if group != group_id:
        raise StorageError(f"the log belongs to group {group}, not to group {group_id}")
    return previous_end, "" if found == number else f"its header is of segment {found}"


def write_field(file: File, offset: int, number: int, value: int) -> None:
    """Write a field of the first block."""
    _write_checked(file, offset, _FIELD.pack(number, value))


def read_field(file: File, offset: int, number: int) -> int | None:
    """Return the value of a field; None if it is damaged, not written, or of another segment."""
    data = _read_checked(file, offset, _FIELD.size)
    if data is None:
        return None
    found, value = _FIELD.unpack(data)
    return int(value) if found == number else None


def is_truncated(file: File, number: int) -> bool:
    """Return whether the file has lost its end. Older releases did not store its size."""
    return file.size() < (read_field(file, SIZE_OFFSET, number) or 0)


def has_next(file: File, number: int) -> bool:
    """Return whether the next segment was in use. Older releases did not store that."""
    return read_field(file, NEXT_SEGMENT_OFFSET, number + 1) is not None


def next_block(offset: int) -> int:
    """Return the offset of the first block at or after ``offset``: where the next batch begins."""
    return -(-offset // BLOCK_BYTES) * BLOCK_BYTES


def size_with(end: int, batch_bytes: int) -> int:
    """Return the size of a segment with records up to ``end``, one more batch, and its marker."""
    return next_block(next_block(end) + SYNC_MARKER_BYTES + batch_bytes) + SYNC_MARKER_BYTES


def is_synced_beyond(file: File, number: int, offset: int) -> bool:
    """Return whether any later sync marker has an end beyond ``offset``.

    All blocks are searched, as those in between may be damaged.
    """
    for start in range(next_block(offset), file.size(), READ_BYTES):
        data = file.read(start, READ_BYTES)
        for position in range(0, len(data), BLOCK_BYTES):
            end = decode_sync_marker(data[position : position + SYNC_MARKER_BYTES], number)
            if end is not None and end > offset and next_block(end) == start + position:
                return True
    return False


def read_term(files: FileSystem) -> int | None:
    """Return the term that the newest segment in use has in its first block.

    It is at least the term of every record, since both become durable with the same sync. None if a
    field is damaged, which may have had a later term.
    """
    for number in reversed(segment_numbers(files)):
        file = files.open(segment_name(number))
        try:
            if has_next(file, number):
                return None  # the segments after it are missing or damaged
            terms = []
            for offset in TERM_OFFSETS:
                term = read_field(file, offset, number)
                if term is not None:
                    terms.append(term)
                elif any(file.read(offset, _FIELD.size + _CHECKSUM_BYTES)):
                    return None
            if terms:
                return max(terms)
            if read_field(file, INITIAL_END_OFFSET, number) is not None or is_synced_beyond(
                file, number, BLOCK_BYTES
            ):
                return None
            # A crash interrupted the creation of this segment: look at the previous one.
        finally:
            file.close()
    return None


class RecordReader:
    """Reads the records of a segment in order, up to the offset ``limit`` if it is given.

    ``offset`` is that of the next record; ``problem`` says why it cannot be read.
    """

    def __init__(self, file: File, number: int, limit: int | None = None) -> None:
        self.offset = BLOCK_BYTES
        self.problem = ""
        self._file = file
        self._number = number
        self._size = file.size() if limit is None else min(limit, file.size())
        self._buffer = b""
        self._buffer_offset = BLOCK_BYTES

    def next(self) -> Record | None:
        """Return the next record; None at the end, or if it cannot be read (see ``problem``)."""
        at_block_end = next_block(self.offset) - self.offset < HEADER.size
        skipped = at_block_end and self._skip_marker()
        record = self._read()
        if record is None and not skipped and self._skip_marker():
            record = self._read()
        return record

    def _read(self) -> Record | None:
        self.problem = ""
        header = self._bytes(HEADER.size)
        if len(header) < HEADER.size or not any(header):
            return None
        checksum, length, kind = HEADER.unpack(header)
        end = self.offset + HEADER.size + length
        if end > self._size:
            self.problem = f"its length of {length} bytes is invalid"
            return None
        rest = self._bytes(HEADER.size + length)[_CHECKSUM_BYTES:]
        if crc32c(rest) != checksum:
            self.problem = "its checksum does not match"
            return None
        try:
            record = decode_body(kind, rest[HEADER.size - _CHECKSUM_BYTES :])
        except (ValueError, struct.error) as error:
            self.problem = str(error)
            return None
        self.offset = end
        return record

    def _skip_marker(self) -> bool:
        """Continue with the next batch if its sync marker says that the last one ended here."""
        end, self.offset = self.offset, next_block(self.offset)
        if decode_sync_marker(self._bytes(SYNC_MARKER_BYTES), self._number) == end:
            self.offset += SYNC_MARKER_BYTES
            return True
        self.offset = end
        return False

    def _bytes(self, size: int) -> bytes:
        size = max(0, min(size, self._size - self.offset))
        start = self.offset - self._buffer_offset
        if not 0 <= start <= len(self._buffer) - size:
            self._buffer = self._file.read(self.offset, max(READ_BYTES, size))
            self._buffer_offset, start = self.offset, 0
        return self._buffer[start : start + size]


def is_unused(file: File, number: int) -> bool:
    """Return whether a crash interrupted the creation of a segment, before anything relied on it.

    A field of the first block that a crash interrupted is incomplete; a complete one with a wrong
    checksum is damaged. A segment that was used has more than its initial records, even if the
    first of them cannot be read.
    """
    if read_field(file, INITIAL_END_OFFSET, number) is not None or _first_block_is_damaged(file):
        return False
    if is_synced_beyond(file, number, BLOCK_BYTES):
        return False
    reader = RecordReader(file, number)
    first = reader.next()
    initial = 2 if isinstance(first, SnapshotRecord) else 1
    while first is not None and initial and reader.next() is not None:
        initial -= 1
    return initial > 0


def _first_block_is_damaged(file: File) -> bool:
    """Return whether a complete field of the first block does not match its checksum."""
    fields = [(0, _SEGMENT_HEADER.size), *((offset, _FIELD.size) for offset in FIELD_OFFSETS)]
    return any(
        _read_checked(file, offset, size) is None
        and any(file.read(offset + size + _CHECKSUM_BYTES - 1, 1))
        for offset, size in fields
    )


def count_torn_bytes(file: File, offset: int) -> int:
    """Return the number of bytes from ``offset`` to the last one that is not zero."""
    size = file.size()
    torn = 0
    for start in range(offset, size, len(_ZEROS)):
        data = file.read(start, min(len(_ZEROS), size - start))
        if data != _ZEROS[: len(data)]:
            torn = start + len(data.rstrip(b"\0")) - offset
    return torn


def zero_tail(file: File, offset: int, size: int) -> None:
    """Overwrite ``size`` bytes after the last record with zeros.

    Otherwise a new record could end where a record of the torn write begins, which would then be
    read as the next one. The file is not shortened: it would look truncated after a crash.
    """
    for start in range(offset, offset + size, len(_ZEROS)):
        file.write(start, _ZEROS[: offset + size - start])
    file.sync()


def _write_checked(file: File, offset: int, data: bytes) -> None:
    file.write(offset, data + crc32c(data).to_bytes(_CHECKSUM_BYTES, "little"))


def _read_checked(file: File, offset: int, size: int) -> bytes | None:
    found = file.read(offset, size + _CHECKSUM_BYTES)
    data, checksum = found[:size], found[size:]
    if len(found) < size + _CHECKSUM_BYTES or crc32c(data) != int.from_bytes(checksum, "little"):
        return None
    return data
