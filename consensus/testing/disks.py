"""Power loss for directories of this process: only what was synced remains. It needs Linux.

While a ``SyncedDisk`` is open, ``os.fsync`` and ``os.fdatasync`` also record the content of the
file or the names in the directory. Syncs by C libraries are not seen. SQLite syncs its database
file whenever it has written to it, so that file is recorded with its directory and its write-ahead
log. The write-ahead log itself keeps only what the machine has synced.
"""

from __future__ import annotations

import contextlib
import errno
import os
import shutil
import stat
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, NamedTuple, Self
from unittest import mock

from consensus.runtime.system import IS_LINUX

IS_SUPPORTED: Final = IS_LINUX

_SQLITE_MAGIC: Final = b"SQLite format 3\0"


class _Content(NamedTuple):
    """The size of a file, and its data by offset without the holes."""

    size: int = 0
    extents: tuple[tuple[int, bytes], ...] = ()


Image = dict[str, "Image | _Content"]
"""The files and subdirectories of a directory."""


class _Inode:
    """A file or directory as of its last sync. The descriptor keeps its number from reuse."""

    def __init__(self, descriptor: int) -> None:
        self.descriptor = descriptor
        self.is_directory = stat.S_ISDIR(os.fstat(descriptor).st_mode)
        self.content = _Content()
        self.names: dict[str, _Inode] = {}
        self.database: _Inode | None = None
        """For a write-ahead log of SQLite, its database file."""

    def image(self) -> Image | _Content:
        if self.is_directory:
            return {name: inode.image() for name, inode in self.names.items()}
        return self.content

    def record_content(self) -> None:
        extents, end = [], 0
        try:
            while True:
                start = os.lseek(self.descriptor, end, os.SEEK_DATA)
                end = os.lseek(self.descriptor, start, os.SEEK_HOLE)
                extents.append((start, os.pread(self.descriptor, end - start, start)))
        except OSError as error:
            if error.errno != errno.ENXIO:  # no further data
                raise
        self.content = _Content(os.fstat(self.descriptor).st_size, tuple(extents))


class SyncedDisk:
    """Records what is synced in the empty directory ``root`` during a ``with`` block."""

    def __init__(self, root: Path) -> None:
        self._root = root.resolve()
        self._lock = threading.Lock()
        self._inodes: dict[int, _Inode] = {}
        self._is_open = False

    def __enter__(self) -> Self:
        self._patches = contextlib.ExitStack()
        for name in ("fsync", "fdatasync"):
            self._patches.enter_context(
                mock.patch.object(os, name, self._recording(getattr(os, name)))
            )
        self._is_open = True
        return self

    def __exit__(self, *exc_info: object) -> None:
        self._patches.close()
        with self._lock:
            self._is_open = False
            while self._inodes:
                os.close(self._inodes.popitem()[1].descriptor)

    def image(self, name: str) -> Image | None:
        """Return what a power loss would leave of a subdirectory now; None if nothing."""
        with self._lock:
            inode = self._inode(self._root).names.get(name)
            image = inode and inode.image()
        return image if isinstance(image, dict) else None

    def replace(self, name: str, image: Image | None) -> None:
        """Replace a subdirectory, which nobody uses, with an image."""
        path = self._root / name
        shutil.rmtree(path, ignore_errors=True)
        with self._lock:
            names = self._inode(self._root).names
            names.pop(name, None)
            if image is not None:
                names[name] = self._write(path, image)

    def _write(self, path: Path, image: Image | _Content) -> _Inode:
        if isinstance(image, dict):
            path.mkdir(0o700)
            inode = self._inode(path)
            inode.names = {name: self._write(path / name, each) for name, each in image.items()}
            return inode
        path.touch(0o600)
        with path.open("wb") as file:
            file.truncate(image.size)
            for offset, data in image.extents:
                os.pwrite(file.fileno(), data, offset)
        inode = self._inode(path)
        inode.content = image
        return inode

    def _recording(self, sync: Callable[[Any], None]) -> Callable[[Any], None]:
        def record_and_sync(file: Any) -> None:
            link = f"/proc/self/fd/{file if isinstance(file, int) else file.fileno()}"
            if f"{os.readlink(link)}/".startswith(f"{self._root}/"):
                with self._lock:
                    if self._is_open:
                        self._record(self._inode(link))
            sync(file)

        return record_and_sync

    def _record(self, inode: _Inode) -> None:
        if not inode.is_directory:
            inode.record_content()
            if inode.database is not None:
                inode.database.record_content()
            return
        inode.names = names = {}
        for name in os.listdir(inode.descriptor):
            with contextlib.suppress(FileNotFoundError):  # another thread has removed it
                names[name] = self._inode(name, inode.descriptor)
        for name, each in names.items():
            if not each.is_directory and os.pread(each.descriptor, 16, 0) == _SQLITE_MAGIC:
                each.record_content()
                if f"{name}-wal" in names:
                    names[f"{name}-wal"].database = each

    def _inode(self, path: Path | str, directory: int | None = None) -> _Inode:
        if known := self._inodes.get(os.stat(path, dir_fd=directory).st_ino):
            return known
        descriptor = os.open(path, os.O_RDONLY, dir_fd=directory)
        inode = self._inodes.setdefault(os.fstat(descriptor).st_ino, _Inode(descriptor))
        if inode.descriptor != descriptor:  # the name has changed meanwhile
            os.close(descriptor)
        return inode
