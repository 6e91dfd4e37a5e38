"""Snapshot files.

    magic, version, group, length of the metadata, metadata (JSON), crc32c of all this
    data
    sha256 of everything before it

A snapshot is written to a temporary file, synced, and renamed to ``INDEX-TERM.snap``. Temporary
files that exist at start are unfinished and removed.
"""

from __future__ import annotations

import hashlib
import itertools
import json
import re
import struct
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import reduce
from typing import Any, Final

import attrs

from consensus.errors import DataDamaged, StorageError
from consensus.raft.configuration import Configuration
from consensus.raft.messages import SnapshotMeta
from consensus.runtime import failpoints
from consensus.runtime.checksums import extend_crc32c
from consensus.runtime.system.file_errors import file_error
from consensus.runtime.system.shortage import is_shortage
from consensus.storage.files import File, FileSystem, rename_damaged
from consensus.storage.records import crc32c

MAGIC: Final = b"RAFTYARD-SNAP\n\0\0"
FORMAT_VERSION: Final = 1
READ_BYTES: Final = 256 * 1024
VERIFY_BYTES: Final = 4 * 1024 * 1024
SYNC_BYTES: Final = 2 * 1024 * 1024
"""Number of bytes written between two syncs, so that syncs of the log wait for little data."""

_HEADER: Final = struct.Struct("<16sIII")
_CHECKSUM_BYTES: Final = 4
_DIGEST_BYTES: Final = 32
_NAME: Final = re.compile(r"^(\d{20})-(\d{20})\.snap$")


@attrs.frozen(slots=True)
class StoredMeta:
    """Metadata of a snapshot: the last entry and command that it covers, and the log's clock.

    A start restores a ``preferred`` snapshot even if the log is complete. Snapshots of release
    0.1.0 are not preferred: they may lack a part of the state.
    """

    raft: SnapshotMeta
    command_index: int
    clock_ms: int
    preferred: bool = False


class SnapshotWriter:
    """Writes a snapshot. Call ``write`` for each chunk, then ``finish`` or ``abort``."""

    def __init__(self, files: FileSystem, meta: StoredMeta, group_id: int, number: int) -> None:
        failpoints.hit("snapshot.before_write")
        self._files = files
        self._name = file_name(meta.raft)
        self._temporary = f"{self._name}.{number}.tmp"
        self._file = files.open(self._temporary)
        self._file.resize(0)
        self._offset = self._synced = 0
        self._digest = hashlib.sha256()
        fields = {
            "index": meta.raft.index,
            "term": meta.raft.term,
            "command_index": meta.command_index,
            "clock_ms": meta.clock_ms,
            "configuration": meta.raft.configuration.encode().decode(),
        }
        if meta.preferred:
            fields["preferred"] = True
        encoded = json.dumps(fields, sort_keys=True).encode()
        header = _HEADER.pack(MAGIC, FORMAT_VERSION, group_id, len(encoded)) + encoded
        self.write(header + crc32c(header).to_bytes(_CHECKSUM_BYTES, "little"))

    def write(self, data: bytes) -> None:
        """Append data."""
        self._file.write(self._offset, data)
        self._offset += len(data)
        self._digest.update(data)
        if self._offset - self._synced >= SYNC_BYTES:
            self._file.sync()
            self._synced = self._offset

    def finish(self) -> None:
        """Make the snapshot durable under its final name."""
        self._file.write(self._offset, self._digest.digest())
        failpoints.hit("snapshot.before_sync")
        self._file.sync()
        self._file.close()
        failpoints.hit("snapshot.before_rename")
        self._files.rename(self._temporary, self._name)
        failpoints.hit("snapshot.after_rename")
        self._files.sync_names()

    def abort(self) -> None:
        """Remove the unfinished file."""
        self._file.close()
        self._files.remove(self._temporary)


class SnapshotStore:
    """The snapshots of one member.

    Methods that read raise ``DataDamaged`` if a snapshot is missing or damaged, and another
    ``StorageError`` after an error of the system.
    """

    def __init__(self, files: FileSystem, *, group_id: int = 0) -> None:
        self._files = files
        self._group_id = group_id
        self._writers = itertools.count(1)

    def open(self) -> None:
        """Remove unfinished snapshots."""
        for name in self._files.names():
            if name.endswith(".tmp"):
                self._files.remove(name)

    def writer(self, meta: StoredMeta) -> SnapshotWriter:
        """Begin a snapshot. Several may be written at once, even of one index."""
        return SnapshotWriter(self._files, meta, self._group_id, next(self._writers))

    def newest(self) -> StoredMeta | None:
        """Return the metadata of the newest snapshot; None if there is none."""
        names = [name for name in self._files.names() if _NAME.match(name)]
        return self._meta(names[-1]) if names else None

    def readable(self) -> list[StoredMeta]:
        """Return the metadata of the snapshots whose beginning is intact, the oldest first."""
        found = []
        for name in filter(_NAME.match, self._files.names()):
            with suppress(StorageError):
                found.append(self._meta(name))
        return found

    def _meta(self, name: str) -> StoredMeta:
        with self._open(name) as file:
            _, fields = self._read_header(file)
            configuration = Configuration.decode(fields["configuration"].encode())
            raft = SnapshotMeta(fields["index"], fields["term"], configuration)
            if file_name(raft) != name:
                raise ValueError(f"it is of index {raft.index} and term {raft.term}")
        return StoredMeta(raft, fields["command_index"], fields["clock_ms"], "preferred" in fields)

    def verify(self, meta: SnapshotMeta) -> None:
        """Verify the checksum of a snapshot."""
        with self._open(file_name(meta)) as file:
            data_offset, _ = self._read_header(file)
            digest = hashlib.sha256()
            end = file.size() - _DIGEST_BYTES
            for offset in range(0, end, VERIFY_BYTES):
                digest.update(file.read(offset, min(VERIFY_BYTES, end - offset)))
            if end < data_offset or file.read(end, _DIGEST_BYTES) != digest.digest():
                raise ValueError("it does not match its checksum")

    def verify_received(self, meta: SnapshotMeta, checksum: int) -> None:
        """Verify a snapshot by the CRC-32C with which its data have arrived, which is faster."""
        if reduce(extend_crc32c, self.contents(meta), 0) != checksum:
            self.verify(meta)  # an intact snapshot of the same entry may have replaced the file

    def contents(self, meta: SnapshotMeta) -> Iterator[bytes]:
        """Yield the data of a snapshot that was verified."""
        with self._open(file_name(meta)) as file:
            data_offset, _ = self._read_header(file)
            end = file.size() - _DIGEST_BYTES
            for offset in range(data_offset, end, READ_BYTES):
                yield file.read(offset, min(READ_BYTES, end - offset))

    def remove_before(self, index: int, kept: Collection[int] = ()) -> None:
        """Remove all snapshots of lower indexes, except those with an index in ``kept``."""
        self._remove(
            name
            for name in self._files.names()
            if (match := _NAME.match(name)) and int(match[1]) < index and int(match[1]) not in kept
        )

    def set_aside(self) -> None:
        """Rename all snapshots. They are kept, because the other members may have lost theirs."""
        for name in filter(_NAME.match, self._files.names()):
            rename_damaged(self._files, name)
        self._files.sync_names()

    def set_aside_damaged(self) -> None:
        """Rename snapshots until the newest is intact, so that none hides one that arrives."""
        for name in reversed([*filter(_NAME.match, self._files.names())]):
            with suppress(DataDamaged):
                self.verify(self._meta(name).raft)
                break
            rename_damaged(self._files, name)
        self._files.sync_names()

    def _remove(self, names: Iterable[str]) -> None:
        removed = False
        for name in names:
            self._files.remove(name)
            removed = True
        if removed:
            self._files.sync_names()

    def _read_header(self, file: File) -> tuple[int, dict[str, Any]]:
        """Return the offset of the data, and the metadata."""
        header = file.read(0, _HEADER.size)
        if len(header) < _HEADER.size:
            raise ValueError("it is too short")
        magic, version, group, length = _HEADER.unpack(header)
        if magic != MAGIC:
            raise ValueError("it is not a snapshot")
        meta = file.read(_HEADER.size, length)
        checksum = file.read(_HEADER.size + length, _CHECKSUM_BYTES)
        if crc32c(header + meta) != int.from_bytes(checksum, "little"):
            raise ValueError("its beginning does not match its checksum")
        if version != FORMAT_VERSION:
            raise StorageError(
                f"a snapshot has format version {version}; this program reads {FORMAT_VERSION}"
            )
        if group != self._group_id:
            raise StorageError(
                f"a snapshot belongs to group {group}, not to group {self._group_id}"
            )
        return _HEADER.size + length + _CHECKSUM_BYTES, json.loads(meta)

    @contextmanager
    def _open(self, name: str) -> Iterator[File]:
        """Open a snapshot; convert errors that occur while it is used."""
        if name not in self._files.names():
            raise DataDamaged(f"snapshot {name} is missing")
        try:
            file = self._files.open(name)
            try:
                yield file
            finally:
                file.close()
        except OSError as error:
            if is_shortage(error):
                raise
            raise file_error("a snapshot cannot be read", error) from error
        except ValueError as error:
            raise DataDamaged(f"snapshot {name} cannot be used: {error}") from error


def file_name(meta: SnapshotMeta) -> str:
    """Return the file name of a snapshot; names sort by index."""
    return f"{meta.index:020d}-{meta.term:020d}.snap"
