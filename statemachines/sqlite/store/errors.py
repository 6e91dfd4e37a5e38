"""Separates the errors of a statement, which all members have, from those of one member.

The result code alone does not separate them. SQLite reports ``SQLITE_CORRUPT`` for an intact file
whose index does not match its table, and ``SQLITE_FULL`` for a table that has no rowid left. Both
codes therefore count as a fault of this member only after a check has confirmed the fault.

SQLite also reports a read error (EIO) as ``SQLITE_CORRUPT``, which must not begin a repair.
"""

from __future__ import annotations

import errno
import os
import sqlite3
import tempfile
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Final

from consensus.errors import DataDamaged, StorageError
from consensus.runtime.system.file_errors import check_readable, with_remedy
from consensus.runtime.system.files import is_shortage

_OF_THE_STATEMENT: Final = (
    sqlite3.SQLITE_ERROR,
    sqlite3.SQLITE_ABORT,
    sqlite3.SQLITE_AUTH,
    sqlite3.SQLITE_CONSTRAINT,
    sqlite3.SQLITE_LOCKED,  # by an unfinished cursor of the same connection
    sqlite3.SQLITE_MISMATCH,
    sqlite3.SQLITE_MISUSE,
    sqlite3.SQLITE_RANGE,
    sqlite3.SQLITE_SCHEMA,
    sqlite3.SQLITE_TOOBIG,
)
_OF_DAMAGE: Final = (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB)
_BROKEN_PAGES: Final = "*** in database main ***"
"""Begins what ``PRAGMA quick_check`` says about pages, as opposed to the values in them."""
_PROBE_BYTES: Final = 1024 * 1024

Connect = Callable[[Path], sqlite3.Connection]


class Unreadable(StorageError):
    """The system cannot read a database that may be intact. The member stops, even in a query."""


def code_of(error: BaseException) -> int:
    """Return the extended result code. Errors of the Python module have none."""
    return getattr(error, "sqlite_errorcode", sqlite3.SQLITE_ERROR)


def is_statement_error(error: sqlite3.Error) -> bool:
    """Return whether an error follows from the statement and the content of the database."""
    code = code_of(error)
    # Wrong use of a full-text index, such as deleting a row twice, is reported as CORRUPT_VTAB.
    return code & 0xFF in _OF_THE_STATEMENT or code == sqlite3.SQLITE_CORRUPT_VTAB


def suggests_damage(error: BaseException) -> bool:
    return code_of(error) & 0xFF in _OF_DAMAGE


def confirmed_fault(
    error: BaseException, path: Path, connect: Connect = sqlite3.connect
) -> StorageError | None:
    """Return the error that stops this member, or None if a statement may be the cause.

    Args:
        error: an error for which ``is_statement_error`` is false.
        path: the database. After an error that suggests damage, the whole file is read.
        connect: opens the database with the functions that its schema needs.
    """
    if isinstance(error, MemoryError):
        return None
    if suggests_damage(error):
        return _page_fault(error, path, connect)
    if code_of(error) & 0xFF == sqlite3.SQLITE_FULL and _has_space(path.parent):
        return None
    return _unusable(error, path)


def storage_error(
    error: BaseException, path: Path, connect: Connect = sqlite3.connect
) -> StorageError:
    """Return the error that stops this member after a failure that no statement has caused."""
    return confirmed_fault(error, path, connect) or _unusable(error, path)


class storage_errors:
    """A context that raises ``storage_error`` for all errors of SQLite and of the system.

    Each command enters it four times, and a class is faster than ``contextmanager``.
    """

    def __init__(self, path: Path, connect: Connect = sqlite3.connect) -> None:
        self._path = path
        self._connect = connect

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if error is not None and isinstance(error, sqlite3.Error | OSError):
            raise storage_error(error, self._path, self._connect) from error


def check_files(path: Path, *, whole: bool = True) -> None:
    """Raise ``Unreadable`` with the system's error, which SQLite hides; see ``check_readable``."""
    try:
        for suffix in "", "-wal", "-shm":
            check_readable(Path(f"{path}{suffix}"), whole=whole)
    except StorageError as error:
        raise Unreadable(*error.args) from error


def _page_fault(error: BaseException, path: Path, connect: Connect) -> StorageError | None:
    """Pages are damaged only if they are wrong before and after the system has read all of them."""
    if not _has_broken_pages(path, connect):
        return None
    try:
        check_files(path)
    except Unreadable as unreadable:
        return unreadable
    if _has_broken_pages(path, connect):
        return DataDamaged(f"{path} is damaged: {error}.")
    return Unreadable(with_remedy(f"cannot use {path}: a read has failed", errno.EIO))


def _unusable(error: BaseException, path: Path) -> StorageError:
    if code_of(error) & 0xFF == sqlite3.SQLITE_FULL:
        return StorageError(
            f"cannot use {path}: its disk is full, or that of SQLite's temporary files "
            "(SQLITE_TMPDIR, by default /var/tmp)"
        )
    if is_shortage(error):
        return StorageError(f"cannot use {path}: this process has no free file descriptors")
    cause, number = str(error) or type(error).__name__, getattr(error, "errno", None)
    if suggests_damage(error):
        cause += ", but a check of this file has found no damage"
    elif code_of(error) & 0xFF == sqlite3.SQLITE_IOERR:
        number = errno.EIO
    return StorageError(with_remedy(f"cannot use {path}: {cause}", number))


def _has_broken_pages(path: Path, connect: Connect) -> bool:
    if not path.is_file():
        return False
    try:
        with closing(connect(path)) as connection:
            (verdict,) = connection.execute("PRAGMA quick_check(1)").fetchone()
    except sqlite3.Error as error:
        return code_of(error) in _OF_DAMAGE
    return str(verdict).startswith(_BROKEN_PAGES)


def _has_space(directory: Path) -> bool:
    """Write a file, because the free space that the system reports ignores quotas."""
    try:
        with tempfile.TemporaryFile(dir=directory) as file:
            file.write(os.urandom(_PROBE_BYTES))
            file.flush()
    except OSError:
        return False
    return True
