"""The file operations that the log and snapshots use, and their implementation by the system.

Simulations implement the same interface with disks that fail. Users may rely on this only: data
written before a ``sync`` survives a crash; other data may be missing or incomplete; a new name or a
rename survives after ``sync_names``.
"""

from __future__ import annotations

import abc
import os
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

from consensus.runtime.concurrency.threads import start_thread
from consensus.runtime.stats import Durations
from consensus.runtime.system import forksafety
from consensus.runtime.system.file_errors import add_path
from consensus.runtime.system.files import (
    drop_cache,
    file_names,
    open_descriptor,
    pread,
    preallocate,
    pwrite,
    remove_file,
    replace_file,
)
from consensus.storage.durable import (
    make_directory,
    sync_data,
    sync_directory,
    sync_file,
)

LARGE_FILE_BYTES: Final = 16 * 1024 * 1024

WRITE_AHEAD_BYTES: Final = 1024 * 1024
"""Number of zeros written after new data, into blocks that are only reserved."""


class File(abc.ABC):
    """An open file; offsets and sizes are in bytes."""

    @abc.abstractmethod
    def read(self, offset: int, size: int) -> bytes:
        """Return up to ``size`` bytes at ``offset``; fewer at the end of the file."""

    @abc.abstractmethod
    def write(self, offset: int, data: bytes) -> None:
        """Write all of ``data`` at ``offset``. It is durable after ``sync``."""

    @abc.abstractmethod
    def sync(self) -> None:
        """Make all writes durable. Do not retry: after a failure the file's state is unknown."""

    @abc.abstractmethod
    def size(self) -> int:
        """Return the size."""

    @abc.abstractmethod
    def resize(self, size: int) -> None:
        """Extend the file with zeros, or truncate it."""

    def assume_zeros_from(self, offset: int) -> None:
        """Accept that the file has only zeros from ``offset`` on; may speed up later writes."""

    @abc.abstractmethod
    def close(self) -> None:
        """Close the file without a sync."""


class FileSystem(abc.ABC):
    """The files of one directory. Changes of names are durable after ``sync_names``."""

    @abc.abstractmethod
    def open(self, name: str) -> File:
        """Open a file for reading and writing; create it if it is missing."""

    @abc.abstractmethod
    def names(self) -> Sequence[str]:
        """Return the names of all files, sorted."""

    @abc.abstractmethod
    def rename(self, old: str, new: str) -> None:
        """Rename a file; replaces ``new``."""

    @abc.abstractmethod
    def remove(self, name: str) -> None:
        """Remove a file."""

    @abc.abstractmethod
    def sync_names(self) -> None:
        """Make new, renamed and removed names durable."""


def rename_damaged(files: FileSystem, name: str) -> str:
    """Rename a damaged file to ``NAME.damaged`` or ``NAME.damaged.N``, and return that name."""
    existing = frozenset(files.names())
    kept = f"{name}.damaged"
    number = 0
    while kept in existing:
        number += 1
        kept = f"{name}.damaged.{number}"
    files.rename(name, kept)
    return kept


@contextmanager
def freed_in_thread(path: Path) -> Iterator[None]:
    """Keep a large file open while the block removes it: the last close frees all its pages."""
    descriptor = None
    with suppress(OSError):
        if path.stat().st_size >= LARGE_FILE_BYTES:
            descriptor = open_descriptor(path, os.O_RDONLY)
    try:
        yield
    finally:
        if descriptor is not None:
            start_thread(partial(os.close, descriptor), "free-file")


class RealFile(File):
    """A file of the operating system, with one writer at a time.

    The first sync after a write to a reserved block costs a transaction of the file system's
    journal, several times as much as later syncs. Zeros are therefore written after new data, so
    that one transaction serves many syncs. At the same time the synced data before them leaves the
    page cache: a log is read only at the next start, and its pages are cheaper to use again.
    """

    def __init__(self, path: Path, syncs: Durations | None = None) -> None:
        descriptor = open_descriptor(path, os.O_RDWR | os.O_CREAT)
        self._fd = forksafety.close_in_children(descriptor)
        self._path, self._syncs = path, syncs
        self._reserved_from = self.size()
        """From this offset on the file has zeros, and blocks that may only be reserved."""

    def read(self, offset: int, size: int) -> bytes:
        try:
            return pread(self._fd, size, offset)
        except OSError as error:
            add_path(error, self._path)
            raise

    def write(self, offset: int, data: bytes) -> None:
        self._write_all(offset, data)
        end = offset + len(data)
        if end > self._reserved_from:
            ahead = max(0, min(WRITE_AHEAD_BYTES, self.size() - end))
            self._write_all(end, bytes(ahead))
            self._reserved_from = end + ahead
            if ahead and offset:
                drop_cache(self._fd, offset)

    def _write_all(self, offset: int, data: bytes) -> None:
        try:
            written = pwrite(self._fd, data, offset)
            while written < len(data):
                written += pwrite(self._fd, memoryview(data)[written:], offset + written)
        except OSError as error:
            add_path(error, self._path)
            raise

    def sync(self) -> None:
        began = time.perf_counter()
        try:
            sync_data(self._fd)
        except OSError as error:
            add_path(error, self._path)
            raise
        if self._syncs is not None:
            self._syncs.observe(time.perf_counter() - began)

    def size(self) -> int:
        return os.fstat(self._fd).st_size

    def resize(self, size: int) -> None:
        """Extend the file with reserved blocks, so that later syncs need not write metadata."""
        self._reserved_from = min(self._reserved_from, size)
        if size > self.size():
            preallocate(self._fd, size)
            sync_file(self._fd)
        else:
            os.ftruncate(self._fd, size)

    def assume_zeros_from(self, offset: int) -> None:
        self._reserved_from = min(self._reserved_from, offset)

    def close(self) -> None:
        if self._fd >= 0:
            forksafety.forget(self._fd)
            os.close(self._fd)
            self._fd = -1


class RealFileSystem(FileSystem):
    """A directory of the operating system, created if missing; ``syncs`` gets durations."""

    def __init__(self, directory: Path, syncs: Durations | None = None) -> None:
        self.directory = directory
        self._syncs = syncs
        self._process = os.getpid()
        make_directory(directory)

    def open(self, name: str) -> File:
        forksafety.check_process(self._process)
        return RealFile(self.directory / name, self._syncs)

    def names(self) -> Sequence[str]:
        return file_names(self.directory)

    def rename(self, old: str, new: str) -> None:
        forksafety.check_process(self._process)
        replace_file(self.directory / old, self.directory / new)

    def remove(self, name: str) -> None:
        forksafety.check_process(self._process)
        with freed_in_thread(self.directory / name):
            remove_file(self.directory / name)

    def sync_names(self) -> None:
        sync_directory(self.directory)
