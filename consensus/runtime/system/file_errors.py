"""Errors that the system reports for the files of a data directory, and their remedies.

Such an error is not damage. The file may be intact, and a wrong owner or a fault of shared storage
reaches all members at the same time. So the member stops, and changes nothing. Code that treats an
unreadable file as missing or damaged would discard the only copy of the data.
"""

from __future__ import annotations

import contextlib
import errno
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from consensus.errors import StorageError
from consensus.runtime.system.shortage import when_available

_READ_BYTES: Final = 1024 * 1024
_ACCESS: Final = (
    "Give the member's user access to all files in the data directory (chown -R, chmod -R u+rwX), "
    "and restart the member"
)
_REMEDIES: Final[dict[int | None, str]] = {
    errno.EACCES: _ACCESS,
    errno.EPERM: _ACCESS,
    errno.EROFS: "Check the system log, mount the file system writable, and restart the member",
    errno.ENOMEM: "Free memory on this host, and restart the member",
    errno.ENOSPC: "Free up space on that disk, and restart the member",
    errno.EIO: (
        "Restart the member. If the error recurs while the other members are healthy, replace this "
        "member, and use another disk"
    ),
}


def with_remedy(message: str, number: int | None, default: str = "") -> str:
    """Add the remedy for an error number to a message, or else ``default``."""
    remedy = _REMEDIES.get(number, default)
    return f"{message}. {remedy}" if remedy else message


def file_error(failed: str, error: OSError) -> StorageError:
    """Return the error that stops a member. ``failed`` or ``error`` must name the file."""
    return StorageError(with_remedy(f"{failed}: {error}", error.errno))


def add_path(error: OSError, path: Path) -> None:
    """Let the error of a call on a descriptor name its file."""
    if error.errno is not None and error.filename is None:
        error.filename = str(path)


@contextlib.contextmanager
def directory_errors(directory: Path) -> Iterator[None]:
    """Raise ``file_error`` for each ``OSError`` in the block."""
    try:
        yield
    except OSError as error:
        raise file_error(f"data directory {directory} cannot be used", error) from error


def read_file(path: Path) -> bytes | None:
    """Return a file's content, or None if it does not exist. Otherwise raise ``StorageError``."""
    try:
        return when_available(path, path.read_bytes)
    except FileNotFoundError, NotADirectoryError:
        return None
    except OSError as error:
        raise _unreadable(path, error) from error


def check_readable(path: Path, *, whole: bool = True) -> None:
    """Raise ``StorageError`` if a database exists, but cannot be opened for writing or read.

    It finds the errors that SQLite and LMDB report as damage, or without their cause. Closing the
    file releases the POSIX locks of this process, so call it only while the database is not in use.
    """
    try:
        with when_available(path, lambda: path.open("r+b", buffering=0)) as file:
            while file.read(_READ_BYTES) and whole:
                pass
    except FileNotFoundError:
        return
    except OSError as error:
        raise _unreadable(path, error) from error


def _unreadable(path: Path, error: OSError) -> StorageError:
    cause = os.strerror(error.errno) if error.errno else error
    return StorageError(with_remedy(f"{path} cannot be read: {cause}", error.errno))
