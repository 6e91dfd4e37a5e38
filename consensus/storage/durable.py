"""Durable directories, durable replacement of small files, and locks on files."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from typing import BinaryIO, Final

from consensus.errors import StorageError
from consensus.runtime.system import forksafety
from consensus.runtime.system.files import open_descriptor, pread, pwrite, replace_file, try_lock
from consensus.runtime.system.files import sync_data as sync_data
from consensus.runtime.system.files import sync_directory as sync_directory
from consensus.runtime.system.files import sync_file as sync_file

_locked: Final[dict[int, os.stat_result]] = {}
"""The files that this process has locked, by descriptor. Process ids repeat across containers."""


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
    replace_file(temporary, path)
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
    descriptor = open_descriptor(path, os.O_RDWR | os.O_CREAT)
    try:
        try_lock(descriptor)
        os.ftruncate(descriptor, 0)
        pwrite(descriptor, f"{os.getpid()}\n".encode(), 0)
    except BlockingIOError:
        owner = pread(descriptor, 32, 0).decode("ascii", "replace").strip() or "unknown"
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
