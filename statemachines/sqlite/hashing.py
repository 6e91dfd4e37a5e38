"""Hashes of a database's content. Its pages differ between members."""

from __future__ import annotations

import functools
import hashlib
import marshal
import sqlite3
from typing import Final

from statemachines.sqlite.guards import rowid_name
from statemachines.sqlite.syntax import quoted
from statemachines.sqlite.tables import BATCHES

_MARSHAL_VERSION: Final = 2
"""The last version whose output depends on values only."""
_SHADOW_CONTENT: Final = ("_content", "_docsize", "_rowid")
"""The other tables of a full-text or R*Tree index depend on the version of SQLite."""
_SCHEMA: Final = "SELECT type, name, sql FROM sqlite_master WHERE name NOT GLOB 'sqlite_*'"


def hash_tables(connection: sqlite3.Connection) -> dict[str, bytes]:
    """Return a hash of the schema and of each table."""
    selects = {"sqlite_schema": f"{_SCHEMA} ORDER BY type, name"}
    selects |= {f"sqlite_{name}": f"PRAGMA {name}" for name in ("user_version", "application_id")}
    for _, name, kind, _, without_rowid, *_ in connection.execute(
        "PRAGMA main.table_list"
    ).fetchall():
        is_content = kind == "table" or (kind == "shadow" and name.endswith(_SHADOW_CONTENT))
        is_internal = name == BATCHES or (name.startswith("sqlite_") and name != "sqlite_sequence")
        if is_content and not is_internal:
            selects[name] = _select_all(connection, name, without_rowid)
    connection.text_factory = functools.partial(str, encoding="latin-1")  # accepts invalid UTF-8
    hashes = {}
    for name, select in sorted(selects.items()):
        digest = hashlib.sha256()
        for row in connection.execute(select):
            digest.update(marshal.dumps(row, _MARSHAL_VERSION))
        hashes[name] = digest.digest()
    return hashes


def combined(hashes: dict[str, bytes]) -> bytes:
    """Return one hash for a result of ``hash_tables``."""
    return hashlib.sha256(b"".join(hashes.values())).digest()


def _select_all(connection: sqlite3.Connection, name: str, without_rowid: bool) -> str:
    """Return the statement that reads a table in the order in which it is stored."""
    table = quoted(name)
    columns = [row[1] for row in connection.execute(f"PRAGMA table_info({table})")]
    selected = ", ".join(map(quoted, columns))
    if not without_rowid:
        return f"SELECT {rowid_name(columns) or 0}, {selected} FROM {table} NOT INDEXED"
    order = ", ".join(
        f"{quoted(column)} COLLATE {quoted(collation)} {'DESC' if descending else 'ASC'}"
        for _, _, column, descending, collation, is_key in connection.execute(
            f"PRAGMA index_xinfo({table})"
        )
        if is_key
    )
    return f"SELECT {selected} FROM {table} ORDER BY {order}"
