"""Hashes of a database's content. Its pages differ between members."""

from __future__ import annotations

import functools
import hashlib
import marshal
import sqlite3
from collections.abc import Iterator
from typing import Final

from statemachines.sqlite.store.errors import is_statement_error
from statemachines.sqlite.store.tables import BATCHES
from statemachines.sqlite.syntax import module_of, quoted, rowid_name

_MARSHAL_VERSION: Final = 2
"""The last version whose output depends on values only."""
_SHADOW_CONTENT: Final = ("_content", "_docsize")
"""The other tables of a full-text or R*Tree index depend on the version of SQLite."""
_TERMS: Final = {
    "fts5": "fts5vocab (main, {}, instance)",
    **dict.fromkeys(["fts3", "fts4"], "fts4aux (main, {})"),
}
"""The virtual tables that list what a full-text index contains, in order."""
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
    virtual = dict(_virtual_selects(connection, set(selects)))
    connection.text_factory = functools.partial(str, encoding="latin-1")  # accepts invalid UTF-8
    hashes = {}
    for name, select in sorted((selects | virtual).items()):
        digest = hashlib.sha256()
        try:
            for row in connection.execute(select):
                digest.update(marshal.dumps(row, _MARSHAL_VERSION))
        except sqlite3.Error as error:
            if name not in virtual or not is_statement_error(error):
                raise
            digest = hashlib.sha256(b"unreadable")  # statements have changed its shadow tables
        hashes[name] = digest.digest()
    return hashes


def _virtual_selects(connection: sqlite3.Connection, hashed: set[str]) -> Iterator[tuple[str, str]]:
    """Yield the virtual tables whose content is not in a hashed table, each with its statement."""
    definitions = "SELECT name, sql FROM sqlite_master WHERE type = 'table' AND NOT rootpage"
    for number, (name, sql) in enumerate(connection.execute(definitions).fetchall()):
        module = module_of(sql)
        if module in ("rtree", "rtree_i32", "geopoly"):
            yield name, f"SELECT rowid, * FROM {quoted(name)} ORDER BY rowid"
        elif module in _TERMS and f"{name}_content" not in hashed:
            terms = _TERMS[module].format(quoted(name))
            connection.execute(f"CREATE VIRTUAL TABLE temp._raftyard_{number} USING {terms}")
            yield name, f"SELECT * FROM temp._raftyard_{number}"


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
