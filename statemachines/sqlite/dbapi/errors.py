"""The driver's own exceptions, and the translation of the errors of members and of the group."""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Mapping
from typing import Any, Final

from consensus.errors import (
    CommandFailed,
    CommandTooLarge,
    ConsensusError,
    InvalidCommand,
    OutcomeUnknown,
    Refused,
)

_DRIVER_TERMS: Final = {
    "not allowed in a command": "not allowed in a transaction that has the lease",
    "not allowed in a query": "not allowed in a statement that only reads",
    "use it in a query": "read it outside a transaction",
}
"""Members word their refusals for the commands and queries of a machine."""


class SerializationFailure(sqlite3.OperationalError):
    """Another write came in between. The transaction was rolled back; run it again."""

    sqlite_errorcode = sqlite3.SQLITE_BUSY_SNAPSHOT
    """517, the code of SQLite for a transaction that has read an outdated snapshot."""
    sqlite_errorname = "SQLITE_BUSY_SNAPSHOT"
    """The name of ``sqlite_errorcode``, as in the exceptions of ``sqlite3``."""


class LockTimeout(sqlite3.OperationalError):
    """Other transactions had the lease for longer than ``timeout``. The statement has not run."""

    sqlite_errorcode = sqlite3.SQLITE_BUSY
    """5, the code of SQLite for "database is locked"."""
    sqlite_errorname = "SQLITE_BUSY"
    """The name of ``sqlite_errorcode``, as in the exceptions of ``sqlite3``."""


class Unavailable(sqlite3.OperationalError):
    """The group did not answer within ``timeout``. The transaction was not committed."""


class CommitUnknown(sqlite3.OperationalError):
    """The commit may have been applied, or may be applied later. Only the data can tell."""


def statement_error(name: str, message: str, codes: Mapping[str, Any]) -> sqlite3.Error:
    """Return the exception of ``sqlite3`` that a member has described."""
    kind = getattr(sqlite3, name, None)
    if kind is sqlite3.NotSupportedError:
        for of_machine, of_driver in _DRIVER_TERMS.items():
            message = message.replace(of_machine, of_driver)
    if isinstance(kind, type) and issubclass(kind, sqlite3.Error):
        error = kind(message)
    else:
        error = sqlite3.OperationalError(f"{name}: {message}" if message else name)
    vars(error).update({key: value for key, value in codes.items() if key.startswith("sqlite_")})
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
        return statement_error(error.error, error.message, vars(error))
    if isinstance(error, CommandTooLarge):
        return sqlite3.DataError(f"the transaction is too large, so divide it: {error}")
    if isinstance(error, InvalidCommand) and re.search(
        "has no (SQL function|collation)", str(error)
    ):
        return sqlite3.OperationalError(str(error))
    if isinstance(error, InvalidCommand | Refused):
        machine = f"a machine named {name!r}" if name else "a machine"
        return sqlite3.OperationalError(
            f"the group has refused the driver's call. It needs {machine} of the class "
            f"statemachines.Database or a subclass, and Raftyard 0.3 on all members: {error}"
        )
    if commits and isinstance(error, OutcomeUnknown):
        return CommitUnknown(f"the transaction may have been committed: {error}")
    return Unavailable(f"the database is not available: {error}")
