"""Opens, syncs, locks, renames and removes files.

Windows refuses to rename or remove an open file, unless ``open_descriptor`` has opened it. It never
replaces an open file.

In a member's directory, opening and listing wait for a free descriptor; see ``shortage``.
"""

from __future__ import annotations

import contextlib
import errno
import fnmatch
import io
import os
import sys
import time
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

from consensus.runtime.system import IS_LINUX, IS_WINDOWS
from consensus.runtime.system.file_errors import add_path
from consensus.runtime.system.shortage import is_shortage as is_shortage
from consensus.runtime.system.shortage import when_available as when_available

with contextlib.suppress(ImportError):
    import fcntl
if sys.platform == "win32":
    from consensus.runtime.system import windows

UNSUPPORTED: Final = frozenset({errno.EINVAL, errno.ENOTSUP})
"""Errors of a file system that does not support an operation."""

READ_AND_SYNC: Final = os.O_RDWR if IS_WINDOWS else os.O_RDONLY
"""The flags of a descriptor that is only read and synced."""
BUSY_ATTEMPTS: Final = 200 if IS_WINDOWS else 0
BUSY_PAUSE_S: Final = 0.01
REMOVED_SUFFIX: Final = ".removed"


def open_descriptor(path: Path | str, flags: int) -> int:
    """Open a binary file. Only its owner can read a new file, except on Windows."""
    if sys.platform == "win32":
        return windows.open_descriptor(path, flags)
    return when_available(path, lambda: os.open(path, flags, 0o600))


def create_private(path: Path) -> BinaryIO:
    """Open an empty file for writing; only its owner can read a new one."""
    when_available(path, lambda: path.touch(0o600))
    return when_available(path, lambda: path.open("wb"))


def pread(descriptor: int, size: int, offset: int) -> bytes:
    if sys.platform == "win32":
        with windows.positioned(descriptor, offset):
            return os.read(descriptor, size)
    return os.pread(descriptor, size, offset)


def pwrite(descriptor: int, data: bytes | memoryview, offset: int) -> int:
    if sys.platform == "win32":
        with windows.positioned(descriptor, offset):
            return os.write(descriptor, data)
    return os.pwrite(descriptor, data, offset)


def sync_data(descriptor: int) -> None:
    """Make the contents and the size of a file durable."""
    if hasattr(os, "fdatasync") and not hasattr(fcntl, "F_FULLFSYNC"):
        os.fdatasync(descriptor)
    else:
        sync_file(descriptor)


def sync_file(descriptor: int) -> None:
    """Make a file and its metadata durable.

    Use this instead of ``fsync``, which on macOS leaves the data in the drive's cache.
    """
    if not IS_WINDOWS and hasattr(fcntl, "F_FULLFSYNC"):
        try:
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
            return
        except OSError as error:
            if error.errno not in (*UNSUPPORTED, errno.ENOTTY):  # as on network file systems
                raise
    os.fsync(descriptor)


def preallocate(descriptor: int, size: int) -> None:
    """Extend a file with zeros, and reserve its blocks if the system can."""
    if hasattr(os, "posix_fallocate"):
        try:
            os.posix_fallocate(descriptor, 0, size)
            return
        except OSError as error:
            if error.errno not in UNSUPPORTED:  # musl reports it; glibc writes zeros itself
                raise
    os.ftruncate(descriptor, size)


def sync_directory(path: Path) -> None:
    """Make the creation, renaming and removal of files in a directory durable."""
    if IS_WINDOWS:
        with contextlib.suppress(OSError):  # not all of its file systems can
            sync_path(path)
        return
    descriptor = open_descriptor(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        sync_file(descriptor)
    except OSError as error:
        if error.errno not in UNSUPPORTED:  # SMB cannot sync a directory
            add_path(error, path)
            raise
    finally:
        os.close(descriptor)


def sync_path(path: Path) -> None:
    """Make a file durable that is not open."""
    descriptor = open_descriptor(path, READ_AND_SYNC)
    try:
        sync_file(descriptor)
    finally:
        os.close(descriptor)


def drop_cache(descriptor: int, size: int) -> None:
    """Let the first bytes of a file leave the page cache, if the system can."""
    if hasattr(os, "posix_fadvise"):
        with contextlib.suppress(OSError):
            os.posix_fadvise(descriptor, 0, size, os.POSIX_FADV_DONTNEED)


def try_lock(descriptor: int, *, shared: bool = False) -> None:
    """Lock a file until it is closed, or raise ``BlockingIOError``. Windows ignores ``shared``."""
    if sys.platform == "win32":
        windows.try_lock(descriptor)
    else:
        fcntl.flock(descriptor, (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)


def lock_directory(path: Path, *, shared: bool = False) -> int | None:
    """Lock a directory until the returned descriptor is closed, or raise ``BlockingIOError``.

    Returns None on Windows, and on a file system that cannot lock a directory.
    """
    if IS_WINDOWS:
        return None
    with contextlib.ExitStack() as opened:
        try:
            descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
            opened.callback(os.close, descriptor)
            try_lock(descriptor, shared=shared)
        except BlockingIOError:
            raise
        except OSError:
            return None
        opened.pop_all()
    return descriptor


def replace_file(source: Path, target: Path) -> None:
    """Rename a file in one step. On Windows, wait for a reader such as a virus scanner."""
    for _ in range(BUSY_ATTEMPTS):
        with contextlib.suppress(PermissionError):
            source.replace(target)
            return
        time.sleep(BUSY_PAUSE_S)
    source.replace(target)


def remove_file(path: Path) -> None:
    """Remove a file, which may be open by ``open_descriptor``. ``file_names`` then omits it."""
    if IS_WINDOWS:  # it can keep the name until the last descriptor is closed
        removed = path.with_name(os.urandom(8).hex() + REMOVED_SUFFIX)
        replace_file(path, removed)
        remove_leftover(removed)
    else:
        os.unlink(path)


def remove_leftover(path: Path) -> None:
    """Remove a file if it exists. On Windows, an open file stays for a later attempt."""
    try:
        path.unlink(missing_ok=True)
    except PermissionError:
        if not IS_WINDOWS:
            raise


def file_names(directory: Path) -> list[str]:
    """Return the sorted names in a directory."""
    names = when_available(directory, lambda: os.listdir(directory))
    return sorted(name for name in names if not name.endswith(REMOVED_SUFFIX))


def matching_files(directory: Path, pattern: str) -> list[Path]:
    """Like ``Path.glob`` for one directory, which since Python 3.12 hides a failed listing."""
    try:
        names = when_available(directory, lambda: os.listdir(directory))
    except FileNotFoundError:
        return []
    return [directory / name for name in fnmatch.filter(names, pattern)]


class InodeUsage(NamedTuple):
    """How many files a file system can have, and how many more this user can create."""

    total: int
    free: int


def inode_usage(path: Path) -> InodeUsage:
    """Return the inodes of a path's file system. Both numbers are 0 if it has no limit."""
    if sys.platform == "win32":
        return InodeUsage(0, 0)
    status = os.statvfs(path)
    if status.f_favail < 0:  # CephFS reports the existing files as the total
        return InodeUsage(0, 0)
    return InodeUsage(status.f_files, status.f_favail)


def memory_file(data: bytes, opened: contextlib.ExitStack) -> str:
    """Return the path of a file that is in no directory. Only Linux can; other systems give ""."""
    with contextlib.suppress(AttributeError, OSError):
        memory = opened.enter_context(io.FileIO(os.memfd_create("raftyard"), "wb"))
        memory.write(data)
        return f"/proc/self/fd/{memory.fileno()}"
    return ""


def memory_directory() -> str | None:
    """Return a directory whose files are only in memory, if the system has one."""
    return "/dev/shm" if IS_LINUX and os.access("/dev/shm", os.W_OK) else None
