"""The snapshot file of a member.

Layout: magic with version; a JSON header with position and members; the last two log entries that
the snapshot covers, which PySyncObj needs; the state machine's chunks, each with its length; a
length of zero; and the CRC32C of everything before it. The same bytes are sent to followers that
are behind.

A snapshot is written to a temporary file, in parts that are synced one by one so that no sync takes
long, and then renamed.
"""

from __future__ import annotations

import json
import struct
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, BinaryIO, Final

import attrs
from pysyncobj.syncobj import _COMMAND_TYPE

from consensus.engines.pysyncobj.config import GROUP_ID
from consensus.engines.pysyncobj.journal import REMEDY, LogEntry, SegmentJournal
from consensus.errors import StorageError
from consensus.runtime.checksums import extend_crc32c
from consensus.runtime.system.files import sync_data, sync_file
from consensus.storage.durable import create_private, sync_directory
from consensus.types import NodeId, Position

SNAPSHOT_NAME: Final = "snapshot.dump"

MAGIC: Final = b"RYDUMP\x00\x01"
SYNC_BYTES: Final = 1024 * 1024  # number of bytes that are written between two syncs

READ_BYTES: Final = 256 * 1024

_LENGTH: Final = struct.Struct("<I")
_ENTRY: Final = struct.Struct("<QQI")  # index, term, length
_END: Final = _LENGTH.pack(0)


@attrs.frozen(slots=True)
class DumpHeader:
    """The header of a snapshot file, with the last two log entries that the snapshot covers."""

    position: Position
    previous: LogEntry
    last: LogEntry
    members: tuple[str, ...]


def _encode_entry(entry: LogEntry) -> bytes:
    command, index, term = entry
    return _ENTRY.pack(index, term, len(command)) + command


class DumpWriter:
    """Writes a snapshot to ``path``; call ``finish`` or ``abort`` at the end."""

    def __init__(self, path: Path, header: DumpHeader) -> None:
        self._path = path
        self._file = create_private(path)
        self._checksum = 0
        self._unsynced = 0
        fields = {**attrs.asdict(header.position), "members": header.members}
        encoded = json.dumps(fields).encode()
        self._write(MAGIC + _LENGTH.pack(len(encoded)) + encoded)
        self._write(_encode_entry(header.previous) + _encode_entry(header.last))

    def write(self, chunk: bytes) -> None:
        if chunk:
            self._write(_LENGTH.pack(len(chunk)) + chunk)

    def finish(self, target: Path) -> None:
        """Complete the file, sync it and rename it to ``target``."""
        self._write(_END)
        self._file.write(_LENGTH.pack(self._checksum))
        self._file.flush()
        sync_file(self._file.fileno())
        self._file.close()
        replace_snapshot(self._path, target)

    def abort(self) -> None:
        self._file.close()
        self._path.unlink(missing_ok=True)

    def _write(self, data: bytes) -> None:
        self._file.write(data)
        self._checksum = extend_crc32c(self._checksum, data)
        self._unsynced += len(data)
        if self._unsynced >= SYNC_BYTES:
            self._file.flush()
            sync_data(self._file.fileno())
            self._unsynced = 0


class StreamChecksum:
    """Verifies the checksum of a snapshot that is read or received in pieces."""

    def __init__(self) -> None:
        self._checksum = 0
        self._tail = b""

    def update(self, data: bytes) -> None:
        data = self._tail + data
        self._checksum = extend_crc32c(self._checksum, data[: -_LENGTH.size])
        self._tail = data[-_LENGTH.size :]

    def matches(self) -> bool:
        """Return whether the data so far ends with its own checksum."""
        return self._tail == _LENGTH.pack(self._checksum)


class SnapshotReader:
    """Reads a snapshot. The file stays open and readable when it is replaced."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._file: BinaryIO = path.open("rb")
        try:
            self.header = self._read_header()
        except (ValueError, KeyError, struct.error) as error:
            self._file.close()
            raise StorageError(f"{path} is not a usable snapshot: {error}. {REMEDY}") from None
        self._data_offset = self._file.tell()

    def verify_steps(self) -> Iterator[None]:
        """Verify the checksum, in steps."""
        checksum = StreamChecksum()
        self._file.seek(0)
        while piece := self._file.read(READ_BYTES):
            checksum.update(piece)
            yield
        if not checksum.matches():
            raise StorageError(f"{self._path} is damaged: its checksum does not match. {REMEDY}")

    def chunks(self) -> Iterator[bytes]:
        """Yield the state machine's chunks."""
        self._file.seek(self._data_offset)
        while length := self._read_length():
            chunk = self._file.read(length)
            if len(chunk) < length:
                raise StorageError(f"{self._path} ends too soon. {REMEDY}")
            yield chunk

    def close(self) -> None:
        self._file.close()

    def _read_length(self) -> int:
        data = self._file.read(_LENGTH.size)
        if len(data) < _LENGTH.size:
            raise StorageError(f"{self._path} ends too soon. {REMEDY}")
        return int(_LENGTH.unpack(data)[0])

    def _read_header(self) -> DumpHeader:
        if self._file.read(len(MAGIC)) != MAGIC:
            raise ValueError("it does not begin like a snapshot of this version")
        header: dict[str, Any] = json.loads(self._file.read(self._read_length()))
        fields = ("index", "term", "clock_ms", "group_id")
        position = Position(*(int(header[name]) for name in fields))
        previous, last = self._read_entry(), self._read_entry()
        return DumpHeader(position, previous, last, tuple(header["members"]))

    def _read_entry(self) -> LogEntry:
        index, term, length = _ENTRY.unpack(self._file.read(_ENTRY.size))
        command = self._file.read(length)
        if len(command) < length:
            raise ValueError("it ends too soon")
        return command, index, term


def open_snapshot(directory: Path, journal: SegmentJournal) -> SnapshotReader | None:
    """Open the snapshot of a member; None if its log begins with the first entry."""
    path = directory / SNAPSHOT_NAME
    if path.exists():
        return SnapshotReader(path)
    if journal.first_index > 1:
        raise StorageError(
            f"{path} is missing, and the log beside it begins at entry {journal.first_index}. "
            f"{REMEDY}"
        )
    return None


def replace_snapshot(path: Path, target: Path) -> None:
    """Rename a complete snapshot to ``target``, durably."""
    path.replace(target)
    sync_directory(target.parent)


def write_initial_snapshot(
    directory: Path, members: Sequence[NodeId], chunks: Iterable[bytes]
) -> None:
    """Write the snapshot with which a new group starts from a backup, into an empty directory.

    Every member must get the same. It covers two empty entries, with which all logs begin.
    """
    empty = bytes([_COMMAND_TYPE.NO_OP])
    # Index 0 would mean that the machine has no state.
    position = Position(index=1, term=0, clock_ms=0, group_id=GROUP_ID)
    header = DumpHeader(position, (empty, 1, 0), (empty, 2, 0), tuple(members))
    writer = DumpWriter(directory / f"{SNAPSHOT_NAME}.writing", header)
    try:
        for chunk in chunks:
            writer.write(chunk)
        writer.finish(directory / SNAPSHOT_NAME)
    except BaseException:
        writer.abort()
        raise
