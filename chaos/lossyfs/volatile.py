"""A directory whose unsynced changes can be lost.

Every change is applied to a real directory at once, so reads need no special treatment, and is
recorded with what it replaced. ``sync`` of a file or directory removes its records. ``crash``
undoes all recorded changes and, depending on its mode, applies some of them again, sector by
sector. After a failed sync the changes stay recorded forever: Linux drops such pages, and later
syncs do not write them.
"""

from __future__ import annotations

import enum
import os
import threading
from pathlib import Path
from random import Random
from typing import Final

import attrs

from chaos.lossyfs.names import UnsyncedNames

SECTOR_BYTES: Final = 512
"""The size of an atomic disk write."""
PENDING_BYTES_MAX: Final = 256 * 1024 * 1024
"""Recorded bytes; beyond it the oldest changes become durable, as a kernel writes them back."""


class CrashMode(enum.Enum):
    """Which unsynced changes survive a crash."""

    LOSE_ALL = "all"
    """None."""
    KEEP_PREFIX = "torn"
    """The oldest ones, and the first sectors of the next."""
    KEEP_SOME = "some"
    """Any sectors of any write."""


@attrs.define(slots=True)
class _Write:
    """An unsynced change of a file's content or size; ``new`` is empty if it was resized."""

    inode: int
    offset: int
    old: bytes
    old_size: int
    new: bytes
    new_size: int
    failed: bool = False
    """Whether a sync of it failed."""

    @property
    def size(self) -> int:
        return len(self.old) + len(self.new)


class VolatileDirectory:
    """Files below ``store``, which this object uses alone. Safe to use from any thread.

    The seed determines which changes survive crashes.
    """

    def __init__(self, store: Path, seed: int) -> None:
        self.files = store / "files"
        self.files.mkdir(parents=True, exist_ok=True)
        self._rng = Random(seed)
        self._lock = threading.RLock()
        self._writes: list[_Write] = []
        self._names = UnsyncedNames(store / "kept")
        self._handles: dict[int, int] = {}
        """A descriptor for each inode with unsynced writes."""
        self._pending_bytes = 0

    @property
    def pending(self) -> int:
        return len(self._writes) + len(self._names)

    def real_path(self, path: str) -> str:
        """Return the real path of a path below the mount point ("/a/b")."""
        return f"{self.files}{path}"

    def create(self, path: str, flags: int, mode: int) -> int:
        """Open a file, and create it if it does not exist; return a descriptor."""
        with self._lock:
            existed = os.path.exists(self.real_path(path))
            handle = os.open(self.real_path(path), os.O_CREAT | os.O_RDWR, mode)
            if not existed:
                self._names.created(self.real_path(path))
            elif flags & os.O_TRUNC:
                self.resize(handle, 0)
            return handle

    def write(self, handle: int, data: bytes, offset: int) -> int:
        """Write bytes; return their number."""
        with self._lock:
            status = os.fstat(handle)
            old = os.pread(handle, len(data), offset)
            written = os.pwrite(handle, data, offset)
            new_size = max(status.st_size, offset + written)
            self._record(
                handle, _Write(status.st_ino, offset, old, status.st_size, data[:written], new_size)
            )
            return written

    def resize(self, handle: int, size: int) -> None:
        with self._lock:
            status = os.fstat(handle)
            truncated = os.pread(handle, max(0, status.st_size - size), size)
            os.ftruncate(handle, size)
            self._record(handle, _Write(status.st_ino, size, truncated, status.st_size, b"", size))

    def make_directory(self, path: str, mode: int) -> None:
        """Create a directory. A crash loses it, with all its files, until its parent is synced."""
        with self._lock:
            os.mkdir(self.real_path(path), mode)
            self._names.created(self.real_path(path))

    def remove(self, path: str) -> None:
        """Remove a file or an empty directory."""
        with self._lock:
            self._names.remove(self.real_path(path))

    def rename(self, old: str, new: str) -> None:
        """Rename a file or directory; it replaces a file or an empty directory."""
        with self._lock:
            self._names.rename(self.real_path(old), self.real_path(new))

    def sync(self, handle: int) -> None:
        """Make a file durable, and the name under which it was created."""
        with self._lock:
            inode = os.fstat(handle).st_ino
            self._forget_writes([write for write in self._writes if write.inode == inode])
            self._names.sync_creation(inode)

    def fail_sync(self, handle: int) -> None:
        """Fail a sync: the file's unsynced changes never become durable."""
        with self._lock:
            inode = os.fstat(handle).st_ino
            for write in self._writes:
                write.failed = write.failed or write.inode == inode

    def sync_names(self, directory: str) -> None:
        """Make all changes of names in a directory durable."""
        with self._lock:
            self._names.sync_directory(self.real_path(directory))

    def crash(self, mode: CrashMode) -> int:
        """Lose unsynced changes as ``mode`` says; return how many were lost."""
        with self._lock:
            lost = self._crash_names(mode) + self._crash_writes(mode)
            for handle in self._handles.values():
                os.close(handle)
            self._handles.clear()
            self._pending_bytes = 0
            return lost

    def _crash_names(self, mode: CrashMode) -> int:
        changes = len(self._names)
        durable = 0 if mode is CrashMode.LOSE_ALL else self._rng.randint(0, changes)
        self._names.crash(durable)
        return changes - durable

    def _crash_writes(self, mode: CrashMode) -> int:
        writes, self._writes = self._writes, []
        for write in reversed(writes):
            handle = self._handles[write.inode]
            os.pwrite(handle, write.old, write.offset)
            os.ftruncate(handle, write.old_size)
        if mode is CrashMode.LOSE_ALL:
            return len(writes)
        durable = self._rng.randint(0, len(writes)) if mode is CrashMode.KEEP_PREFIX else 0
        for position, write in enumerate(writes):
            if write.failed:
                continue
            sectors = range((len(write.new) + SECTOR_BYTES - 1) // SECTOR_BYTES)
            if mode is CrashMode.KEEP_SOME:
                kept = [sector for sector in sectors if self._rng.random() < 0.5]
            elif position < durable:
                kept = list(sectors)
            elif position == durable:
                kept = list(sectors)[: self._rng.randint(0, max(0, len(sectors) - 1))]
            else:
                break
            handle = self._handles[write.inode]
            if position < durable and not write.new:
                os.ftruncate(handle, write.new_size)
            for start in (sector * SECTOR_BYTES for sector in kept):
                os.pwrite(handle, write.new[start : start + SECTOR_BYTES], write.offset + start)
        return len(writes) - durable

    def _record(self, handle: int, write: _Write) -> None:
        if write.inode not in self._handles:
            self._handles[write.inode] = os.open(f"/proc/self/fd/{handle}", os.O_RDWR)
        self._writes.append(write)
        self._pending_bytes += write.size
        while self._pending_bytes > PENDING_BYTES_MAX and len(self._writes) > 1:
            self._forget_writes(self._writes[:1])

    def _forget_writes(self, writes: list[_Write]) -> None:
        """Remove records of durable writes; those of failed syncs stay."""
        durable = {id(write) for write in writes if not write.failed}
        self._pending_bytes -= sum(write.size for write in writes if not write.failed)
        self._writes = [write for write in self._writes if id(write) not in durable]
        unsynced = {write.inode for write in self._writes}
        for inode in {write.inode for write in writes} - unsynced:
            os.close(self._handles.pop(inode))
