"""Which actions of a statement are allowed. SQLite asks while it compiles the statement."""

from __future__ import annotations

import sqlite3
from typing import Final

RESERVED_PREFIX: Final = "_raftyard"
"""Raftyard's own tables begin with this. The names in your schema must not."""
RESERVED: Final = f"names that begin with {RESERVED_PREFIX} are reserved"

_SCHEMA_PRAGMAS: Final = frozenset(
    {
        "table_info",
        "table_xinfo",
        "index_list",
        "index_info",
        "index_xinfo",
        "foreign_key_list",
        "foreign_key_check",
        "integrity_check",
        "quick_check",
    }
)
WRITABLE_PRAGMAS: Final = frozenset({"user_version", "application_id", "defer_foreign_keys"})
# Full-text and R*Tree indexes read the last two.
_READABLE_PRAGMAS: Final = WRITABLE_PRAGMAS | {
    "foreign_keys",
    "encoding",
    "page_size",
    "data_version",
}
_QUERY_PRAGMAS: Final = frozenset(
    {
        "page_count",
        "freelist_count",
        "table_list",
        "compile_options",
        "function_list",
        "module_list",
    }
)
_PRAGMA_REMEDY: Final = ": the members configure their files themselves, so remove the statement"
_LOCAL_TABLES: Final = ("dbstat", "sqlite_dbpage", "sqlite_stmt", "sqlite_memstat")
_CREATIONS: Final = (
    *(sqlite3.SQLITE_CREATE_TABLE, sqlite3.SQLITE_CREATE_TEMP_TABLE, sqlite3.SQLITE_CREATE_VTABLE),
    *(sqlite3.SQLITE_CREATE_VIEW, sqlite3.SQLITE_CREATE_TEMP_VIEW, sqlite3.SQLITE_INSERT),
    *(sqlite3.SQLITE_CREATE_TRIGGER, sqlite3.SQLITE_CREATE_TEMP_TRIGGER),
)


def refusal(action: int, first: str, second: str, database: str | None, *, writes: bool) -> str:
    """Return why an action is refused, or "". The names must be in lower case."""
    if action == sqlite3.SQLITE_TRANSACTION:
        return (
            f"{first.upper()} is not allowed: each call is one transaction; raise an "
            f"exception to roll it back"
        )
    if action in (sqlite3.SQLITE_ATTACH, sqlite3.SQLITE_DETACH):
        return "ATTACH and DETACH are not allowed: other databases are not replicated"
    if action == sqlite3.SQLITE_PRAGMA:
        readable = first in _READABLE_PRAGMAS or (not writes and first in _QUERY_PRAGMAS)
        if (
            first in _SCHEMA_PRAGMAS
            or (readable and not second)
            or (writes and first in WRITABLE_PRAGMAS)
        ):
            return ""
        if first in _QUERY_PRAGMAS and not second:
            return f"this use of PRAGMA {first} is not allowed in a command: use it in a query"
        return (
            f"this use of PRAGMA {first} is not allowed in a {'command' if writes else 'query'}"
            + ("" if first in WRITABLE_PRAGMAS else _PRAGMA_REMEDY)
        )
    if action in _CREATIONS and database == "temp":
        return "temporary objects are not allowed: they are not replicated; use an ordinary table"
    if action == sqlite3.SQLITE_DROP_TEMP_TRIGGER:
        return ""  # DROP TABLE drops the table's guards; others are restored after the statement
    if first.startswith(RESERVED_PREFIX) or second.startswith(RESERVED_PREFIX):
        may_read = not writes and action == sqlite3.SQLITE_READ
        return "" if may_read else RESERVED
    table = second if action == sqlite3.SQLITE_CREATE_VTABLE else first
    if writes and table in _LOCAL_TABLES:
        return f"{table} differs between members: use it in a query"
    return ""
