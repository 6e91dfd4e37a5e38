"""Separates the errors of a statement, which all members have, from those of one member."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from consensus.errors import DataDamaged, StorageError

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


def code_of(error: BaseException) -> int:
    """Return the extended result code. Errors of the Python module have none."""
    return getattr(error, "sqlite_errorcode", sqlite3.SQLITE_ERROR)


def is_statement_error(error: sqlite3.Error) -> bool:
    """Return whether an error follows from the statement and the content of the database."""
    code = code_of(error)
    # Wrong use of a full-text index, such as deleting a row twice, is reported as CORRUPT_VTAB.
    return code & 0xFF in _OF_THE_STATEMENT or code == sqlite3.SQLITE_CORRUPT_VTAB


def storage_error(error: BaseException, path: Path) -> StorageError:
    """Return the error that stops this member."""
    if code_of(error) & 0xFF in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB):
        return DataDamaged(f"{path} is damaged: {error}")
    if code_of(error) & 0xFF == sqlite3.SQLITE_FULL:
        return StorageError(
            f"cannot use {path}: its disk is full, or that of SQLite's temporary files "
            "(SQLITE_TMPDIR, by default /var/tmp)"
        )
    return StorageError(f"cannot use {path}: {str(error) or type(error).__name__}")


@contextmanager
def storage_errors(path: Path) -> Iterator[None]:
    """Raise ``storage_error`` for all errors of SQLite and of the system."""
    try:
        yield
    except (sqlite3.Error, OSError) as error:
        raise storage_error(error, path) from error
