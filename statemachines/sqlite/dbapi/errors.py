"""The driver's own exceptions, and the translation of the errors of members and of the group."""

from __future__ import annotations

import sqlite3
from typing import Final

from consensus.errors import (
    CommandFailed,
    CommandTooLarge,
    ConsensusError,
    InvalidCommand,
    OutcomeUnknown,
    PermissionDenied,
    Refused,
)
from statemachines.sqlite.protocol import Failure

_TOO_BIG: Final = {"sqlite_errorcode": sqlite3.SQLITE_TOOBIG, "sqlite_errorname": "SQLITE_TOOBIG"}


class SerializationFailure(sqlite3.OperationalError):
    """The transaction conflicted with a concurrent write and was rolled back. Retry it."""

    sqlite_errorcode = sqlite3.SQLITE_BUSY_SNAPSHOT
    """517, SQLite's error code for a transaction that has read an outdated snapshot."""
    sqlite_errorname = "SQLITE_BUSY_SNAPSHOT"
    """The name of ``sqlite_errorcode``, as in the exceptions of ``sqlite3``."""


class LockTimeout(sqlite3.OperationalError):
    """Other transactions held the write lease for longer than ``timeout``.

    The statement did not run.
    """

    sqlite_errorcode = sqlite3.SQLITE_BUSY
    """5, SQLite's error code for "database is locked"."""
    sqlite_errorname = "SQLITE_BUSY"
    """The name of ``sqlite_errorcode``, as in the exceptions of ``sqlite3``."""


class Unavailable(sqlite3.OperationalError):
    """The group did not answer within ``timeout``. The transaction was not committed."""


class CommitUnknown(sqlite3.OperationalError):
    """The commit may have been applied, or may be applied later. To find out, read the data."""


class CallRefused(sqlite3.OperationalError):
    """The members do not have the machine, the call, or a function that the statement needs."""


def statement_error(failure: Failure) -> sqlite3.Error:
    """Return the exception of ``sqlite3`` that a member has described."""
    name, message, codes = failure
    kind = getattr(sqlite3, name, None)
    if isinstance(kind, type) and issubclass(kind, sqlite3.Error):
        error = kind(message)
    else:
        error = sqlite3.OperationalError(f"{name}: {message}" if message else name)
    vars(error).update(codes)
    return error


def translated(
    error: ConsensusError | Refused, name: str | None, *, commits: bool
) -> sqlite3.Error:
    """Return the driver's exception for a failed call.

    Args:
        name: the machine's name, if the user has given one.
        commits: the call writes to the database.
    """
    if isinstance(error, CommandFailed):
        return statement_error(Failure(error.error, error.message, Failure.of(error).codes))
    if isinstance(error, CommandTooLarge):
        message = f"the transaction is too large, so divide it: {error}"
        return statement_error(Failure("DataError", message, _TOO_BIG))
    if isinstance(error, PermissionDenied):
        return sqlite3.OperationalError(str(error))
    if isinstance(error, InvalidCommand | Refused):
        machine = f"a machine named {name!r}" if name else "a machine"
        return CallRefused(
            f"the group has refused the call: {error} (the driver needs {machine} of the class "
            "statemachines.Database or a subclass on all members)"
        )
    if commits and isinstance(error, OutcomeUnknown):
        return CommitUnknown(f"the transaction may have been committed: {error}")
    unavailable = Unavailable(f"the database is not available: {error}")
    unavailable.__cause__ = error  # so that an application can recognize ``QueueFull``
    return unavailable
