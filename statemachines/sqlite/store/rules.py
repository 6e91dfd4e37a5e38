"""Which actions of a statement are allowed. SQLite asks while it compiles the statement."""

from __future__ import annotations

import sqlite3
from typing import Final

from consensus import context
from consensus.runtime.behaviours import SQL_LOGGED_PRAGMAS, Behaviour
from statemachines.sqlite import pragmas
from statemachines.sqlite.protocol import RESERVED, RESERVED_PREFIX

_READABLE_IN_COMMANDS: Final = pragmas.STORED | {
    *("foreign_keys", "encoding"),
    *("page_size", "data_version"),  # full-text and R*Tree indexes read them
}
_LOCAL_TABLES: Final = ("dbstat", "sqlite_dbpage", "sqlite_stmt", "sqlite_memstat")
_CREATIONS: Final = (
    *(sqlite3.SQLITE_CREATE_TABLE, sqlite3.SQLITE_CREATE_TEMP_TABLE, sqlite3.SQLITE_CREATE_VTABLE),
    *(sqlite3.SQLITE_CREATE_VIEW, sqlite3.SQLITE_CREATE_TEMP_VIEW, sqlite3.SQLITE_INSERT),
    *(sqlite3.SQLITE_CREATE_TRIGGER, sqlite3.SQLITE_CREATE_TEMP_TRIGGER),
)


def is_active(behaviour: Behaviour) -> bool:
    """Return whether the running call has a behaviour that depends on the active release."""
    try:
        return behaviour.applies_in(context.release())
    except RuntimeError:  # no call is running, as during an import
        return True


def of_one_member(subject: str) -> str:
    """Return why a logged statement cannot use something. Earlier logs keep their text."""
    text = f"{subject} differs between members: use it in a query"
    return f"{text}, or read it outside a transaction" if is_active(SQL_LOGGED_PRAGMAS) else text


def pragma_refusal(name: str, value: str | None, *, is_logged: bool) -> str:
    """Return why a pragma that has an effect is refused, or "". The name must be in lower case."""
    if name in pragmas.SCHEMA_REPORTS or (is_logged and name in pragmas.STORED):
        return ""
    if name not in pragmas.KNOWN:
        return f"PRAGMA {name} is not allowed, because it is unknown: check its spelling"
    if value is None or name == "table_list":
        if is_logged and name not in _READABLE_IN_COMMANDS:
            return of_one_member(f"PRAGMA {name} is not allowed here. It")
        return ""
    if name in pragmas.STORED:
        return f"this use of PRAGMA {name} is not allowed in a query"
    if name in pragmas.SETTINGS or name in pragmas.DRIVER_SETTINGS:
        return (
            f"changing PRAGMA {name} is not allowed here: it is a setting of a connection of "
            "statemachines.sqlite.dbapi, where it must be a statement of its own"
        )
    return f"changing PRAGMA {name} is not allowed: it would endanger the replicas"


def refusal(action: int, first: str, second: str, database: str | None, *, writes: bool) -> str:
    """Return why an action other than PRAGMA is refused, or "". The names must be in lower case."""
    if action == sqlite3.SQLITE_TRANSACTION:
        return (
            f"{first.upper()} is not allowed: each call is one transaction; raise an "
            f"exception to roll it back"
        )
    if action in (sqlite3.SQLITE_ATTACH, sqlite3.SQLITE_DETACH):
        return "ATTACH and DETACH are not allowed: other databases are not replicated"
    if action in _CREATIONS and database == "temp":
        return "temporary objects are not allowed: they are not replicated; use an ordinary table"
    if action == sqlite3.SQLITE_DROP_TEMP_TRIGGER:
        return ""  # DROP TABLE drops the table's guards; others are restored after the statement
    if first.startswith(RESERVED_PREFIX) or second.startswith(RESERVED_PREFIX):
        may_read = not writes and action == sqlite3.SQLITE_READ
        return "" if may_read else RESERVED
    table = second if action == sqlite3.SQLITE_CREATE_VTABLE else first
    if writes and table in _LOCAL_TABLES:
        return of_one_member(table)
    return ""
