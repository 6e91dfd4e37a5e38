"""Syncing on Linux and macOS, durable replacement of small files, and locks on files."""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
from pathlib import Path
from typing import BinaryIO, Final

from consensus.errors import StorageError
from consensus.runtime import forksafety

UNSUPPORTED: Final = frozenset({errno.EINVAL, errno.ENOTSUP})
"""Errors of a file system that does not support an operation."""

_locked: Final[dict[int, os.stat_result]] = {}
"""The files that this process has locked, by descriptor. Process ids repeat across containers."""


def sync_data(descriptor: int) -> None:
    """Make the contents and the size of a file durable."""
    if hasattr(os, "fdatasync") and not hasattr(fcntl, "F_FULLFSYNC"):
        os.fdatasync(descriptor)
    else:
        sync_file(descriptor)


def sync_file(descriptor: int) -> None:
    """Make a file durable with its metadata. On macOS, ``fsync`` leaves it in the drive's cache."""
    if hasattr(fcntl, "F_FULLFSYNC"):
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
    """Make new, renamed and removed names in a directory durable."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        sync_file(descriptor)
    except OSError as error:
        if error.errno not in UNSUPPORTED:  # SMB cannot sync a directory
            raise
    finally:
        os.close(descriptor)


def make_directory(path: Path) -> None:
    """Create a private directory and its missing parents durably, unless it exists."""
    missing = [each for each in (path, *path.parents) if not each.exists()]
    path.mkdir(0o700, parents=True, exist_ok=True)
    for each in missing:
        sync_parent(each)


def sync_parent(path: Path) -> None:
    """Make the name of a directory durable, unless its parent may not be read."""
    with contextlib.suppress(PermissionError):
        sync_directory(path.absolute().parent)


def create_private(path: Path) -> BinaryIO:
    """Open an empty file for writing; only its owner can read a new one."""
    path.touch(0o600)
    return path.open("wb")


def write_private(path: Path, text: str) -> None:
    """Write a small file with ``create_private``, without syncing it."""
    with create_private(path) as file:
        file.write(text.encode())


def replace_text(path: Path, text: str) -> None:
    """Write a small file durably: after a crash it has either its old or its new contents."""
    temporary = path.with_name(f"{path.name}.tmp")
    with create_private(temporary) as file:
        file.write(text.encode())
        file.flush()
        sync_file(file.fileno())
    temporary.replace(path)
    sync_directory(path.parent)


def lock_file(path: Path, *, subject: str, advice: str) -> int:
    """Lock a file and write this process's id into it; return the descriptor for ``unlock_file``.

    The kernel also releases the lock when the process ends. Forked children do not keep it.

    Args:
        subject: what the lock protects, and ``advice``: what to do if it is taken, for the error.

    Raises:
        StorageError: the lock is taken.
        OSError: the file cannot be used.
    """
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        os.ftruncate(descriptor, 0)
        os.pwrite(descriptor, f"{os.getpid()}\n".encode(), 0)
    except BlockingIOError:
        owner = os.pread(descriptor, 32, 0).decode("ascii", "replace").strip() or "unknown"
        file = os.fstat(descriptor)
        os.close(descriptor)
        if owner == str(os.getpid()) and any(
            os.path.samestat(file, held) for held in list(_locked.values())
        ):
            raise StorageError(
                f"{subject} is in use by process {owner}, which is this one. An earlier member "
                "still runs in it, for example from a notebook cell that was run twice: call "
                "stop() on that member, restart the process, or use another directory"
            ) from None
        raise StorageError(f"{subject} is in use by process {owner}; {advice}") from None
    except BaseException:
        os.close(descriptor)
        raise
    _locked[descriptor] = os.fstat(descriptor)
    return forksafety.close_in_children(descriptor)


def unlock_file(descriptor: int) -> None:
    _locked.pop(descriptor, None)
    forksafety.forget(descriptor)
    os.close(descriptor)
