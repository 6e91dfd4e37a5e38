"""The backup file.

It has the line ``MAGIC``, a line of JSON (``BackupInfo``), the node's snapshot, and the SHA-256 of
all of that.
"""

from __future__ import annotations

import contextlib
import datetime
import hashlib
import importlib
import json
import os
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, BinaryIO, Final, Self

import attrs

from consensus.backup.objects.location import Location, is_url, name_of
from consensus.errors import DataDamaged, StorageError
from consensus.machines.state.machine_record import FILE_NAME
from consensus.runtime.system.files import replace_file
from consensus.statemachine import SNAPSHOT_CHUNK_BYTES_MAX
from consensus.storage.directory import stored_group
from consensus.storage.durable import sync_directory, sync_file
from consensus.storage.program_record import all_programs
from consensus.types import Position

FORMAT_NAME: Final = b"raftyard backup "
MAGIC: Final = FORMAT_NAME + b"1\n"
CHECKSUM_BYTES: Final = 32
INFO_BYTES_MAX: Final = 16 * 1024 * 1024

_DECOMPRESSORS: Final = {
    b"\x1f\x8b": "gzip",
    b"BZh": "bz2",
    b"\xfd7zXZ\x00": "lzma",
    b"\x28\xb5\x2f\xfd": "compression.zstd",
}
"""Modules of the standard library, by the first bytes of their files."""


@attrs.frozen(kw_only=True)
class BackupInfo:
    """The metadata of a backup.

    Args:
        index, term, clock_ms: the ``Position`` of its last command.
        created: when it was taken, in ISO 8601.
        cluster: the name of the group; empty if its engine has none.
        members: the addresses of the group's members at that time.
        machine: the content of ``machine.json``, which names the classes; None if there was none.
        programs: the hashes of all programs that the group has run, if the member knew them.
    """

    index: int
    term: int
    clock_ms: int
    created: str
    cluster: str
    members: dict[str, str]
    machine: dict[str, Any] | None = attrs.field(repr=False)
    programs: list[dict[str, str]] = attrs.field(factory=list, repr=False)


def describe_backup(
    position: Position, directory: Path | None, members: dict[str, str]
) -> BackupInfo:
    """Describe a backup, taken now, of the member that has this data directory."""
    machine = stored = None
    if directory is not None:
        stored = stored_group(directory)
        with contextlib.suppress(FileNotFoundError):
            machine = json.loads((directory / FILE_NAME).read_text())
    return BackupInfo(
        index=position.index,
        term=position.term,
        clock_ms=position.clock_ms,
        created=datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds"),
        cluster=stored.cluster if stored else "",
        members=members,
        machine=machine,
        programs=all_programs(directory),
    )


def encode_backup(info: BackupInfo, snapshot: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the content of a backup file."""
    header = MAGIC + json.dumps(attrs.asdict(info)).encode() + b"\n"
    checksum = hashlib.sha256(header)
    yield header
    for chunk in snapshot:
        checksum.update(chunk)
        yield chunk
    yield checksum.digest()


def decode_info(line: bytes) -> BackupInfo:
    """Read the second line of a backup file. Fields of later releases are ignored."""
    fields = {"programs": [], **json.loads(line)}
    return BackupInfo(**{key: fields[key] for key in attrs.fields_dict(BackupInfo)})


class BackupReader:
    """A backup whose checksum is correct; ``name`` describes the file in errors.

    Raises:
        DataDamaged: the file is incomplete, was changed, or is not a backup.
        StorageError: a later release wrote it.
    """

    def __init__(self, file: BinaryIO, name: object) -> None:
        self._file = file
        self._name = name
        self._end = file.seek(0, os.SEEK_END) - CHECKSUM_BYTES
        file.seek(0)
        magic = file.readline(2 * len(MAGIC))
        if not magic.startswith(FORMAT_NAME):
            raise DataDamaged(f"{name} is not a backup of Raftyard, or its beginning is damaged")
        line = file.readline(INFO_BYTES_MAX)
        self._header = magic + line
        file.seek(max(0, self._end))
        self.checksum = file.read()
        for _ in self.chunks():
            pass
        if magic != MAGIC:
            raise StorageError(f"{name} has a newer format: use the release that wrote it")
        self.info = decode_info(line)

    def chunks(self) -> Iterator[bytes]:
        """Yield the snapshot, and verify the checksum again at its end."""
        checksum = hashlib.sha256(self._header)
        for offset in range(len(self._header), self._end, SNAPSHOT_CHUNK_BYTES_MAX):
            self._file.seek(offset)
            chunk = self._file.read(min(SNAPSHOT_CHUNK_BYTES_MAX, self._end - offset))
            checksum.update(chunk)
            yield chunk
        if checksum.digest() != self.checksum:
            raise DataDamaged(f"{self._name} is damaged or incomplete: its checksum is wrong")


@contextlib.contextmanager
def open_backup(path: Path | str) -> Iterator[BackupReader]:
    """Open and verify a backup, or raise ``StorageError``.

    The backup may be compressed. An ``s3://``, ``gs://`` or ``az://`` URL is downloaded to a
    temporary file.
    """
    name = name_of(path)
    with contextlib.ExitStack() as files:
        with storage_errors(f"cannot read the backup {name}"):
            if is_url(path):
                file: BinaryIO = files.enter_context(tempfile.TemporaryFile())
                Location.parse(path).download(file)
            else:
                file = files.enter_context(open(path, "rb"))
            reader = _read(file, name, files)
        yield reader


def _read(file: BinaryIO, name: object, files: contextlib.ExitStack) -> BackupReader:
    """Return the reader of a file. Each pass decompresses again, so that no copy needs space."""
    beginning = file.read(len(MAGIC))
    file.seek(0)
    magic = next(filter(beginning.startswith, _DECOMPRESSORS), None)
    if magic is None:
        return BackupReader(file, name)
    module = _DECOMPRESSORS[magic]
    try:
        return BackupReader(files.enter_context(importlib.import_module(module).open(file)), name)
    except ImportError:
        raise StorageError(f"decompress {name} first: this Python has no module {module}") from None
    except DataDamaged, StorageError, MemoryError:
        raise
    except Exception as error:  # each module has its own classes
        raise DataDamaged(f"{name} is damaged or incomplete: {error}") from None


class BackupWriter:
    """Writes a backup file that only its owner can read.

    An existing file is not replaced until you call ``finish``.
    """

    def __init__(self, path: Path | str) -> None:
        if is_url(path) and not os.path.isdir(Path(path).parent):
            raise StorageError("only scheduled backups are uploaded: save this one to a local file")
        self._failed = f"cannot write the backup {path}"
        with storage_errors(self._failed):
            if Path(path).exists() and not Path(path).is_file():
                raise StorageError(f"{self._failed}: it is not a regular file")
            self._path = Path(path).resolve()
            descriptor, name = tempfile.mkstemp(".part", f"{self._path.name}.", self._path.parent)
        self._temporary = Path(name)
        self._file = os.fdopen(descriptor, "w+b")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        with contextlib.suppress(OSError):  # it repeats the error of a write
            self._file.close()
        self._temporary.unlink(missing_ok=True)

    def write(self, data: bytes) -> None:
        """Append the next bytes of the backup to a temporary file, or raise ``StorageError``."""
        with storage_errors(self._failed):
            self._file.write(data)

    def finish(self) -> BackupInfo:
        """Sync the temporary file, verify it by reading it back, and rename it into place."""
        with storage_errors(self._failed):
            self._file.flush()
            sync_file(self._file.fileno())
            info = BackupReader(self._file, "the received backup").info
            self._file.close()
            replace_file(self._temporary, self._path)
            sync_directory(self._path.parent)
        return info


def write_backup(path: Path | str, info: BackupInfo, snapshot: Iterable[bytes]) -> BackupInfo:
    """Write a backup file. It blocks."""
    with BackupWriter(path) as writer:
        for chunk in encode_backup(info, snapshot):
            writer.write(chunk)
        return writer.finish()


@contextlib.contextmanager
def storage_errors(failed: str) -> Iterator[None]:
    """Convert an ``OSError`` to a ``StorageError`` whose message begins with ``failed``."""
    try:
        yield
    except OSError as error:
        raise StorageError(f"{failed}: {error.strerror or error}") from None
