"""Writes a database as SQL that both SQLite and the driver can load.

The dump of the ``sqlite3`` module creates virtual tables by writing to ``sqlite_master``, which a
replicated database refuses.
"""

from __future__ import annotations

import math
import secrets
import sqlite3
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final

from statemachines.sqlite.protocol import RESERVED_PREFIX
from statemachines.sqlite.syntax import rowid_name

if TYPE_CHECKING:
    from statemachines.sqlite.store.tables import Run
from statemachines.sqlite.syntax import literal, module_of, quoted, words_of

_PAGE_ROWS: Final = 5_000
_SHADOWS: Final = {
    "fts5": ("data", "idx", "content", "docsize", "config"),
    **dict.fromkeys(["fts3", "fts4"], ("content", "segments", "segdir", "docsize", "stat")),
    **dict.fromkeys(["rtree", "rtree_i32", "geopoly"], ("node", "rowid", "parent")),
}
"""The modules that store rows, with the suffixes of the tables that they create."""


def dump(run: Run) -> Iterator[str]:
    """Yield the statements. All calls of ``run`` must see the same state.

    Raises:
        sqlite3.NotSupportedError: a full-text index does not store its text.
    """
    schema = [
        (kind, name, sql)
        for kind, name, sql in run("SELECT type, name, sql FROM sqlite_master WHERE sql NOT NULL")
        if not name.startswith(RESERVED_PREFIX)
    ]
    definitions = {name: sql for kind, name, sql in schema if kind == "table"}
    shadows = {
        f"{name}_{suffix}"
        for name, sql in definitions.items()
        for suffix in _SHADOWS.get(module_of(sql), ())
        if suffix != "content" or _content_option(sql) is None
    }
    yield "PRAGMA foreign_keys = OFF;"
    yield "BEGIN;"
    rebuilds = []
    for name, sql in definitions.items():
        if name in shadows or name.startswith("sqlite_"):
            continue
        yield _ended(sql)
        module, table = module_of(sql), quoted(name)
        content = _content_option(sql) if module.startswith("fts") else None
        if content in ("''", '""', ",", ")"):
            raise sqlite3.NotSupportedError(
                f"the full-text index {name} does not store its text: export a backup instead"
            )
        if content:
            rebuilds.append(f"INSERT INTO {table} ({table}) VALUES ('rebuild');")
        elif not module or module in _SHADOWS:
            yield from _inserts(run, table, module)
    if "sqlite_sequence" in definitions and (counters := run("SELECT * FROM sqlite_sequence")):
        yield "DELETE FROM sqlite_sequence;"
        yield from (f"INSERT INTO sqlite_sequence VALUES {_values(row)};" for row in counters)
    yield from (_ended(sql) for kind, _, sql in schema if kind != "table")
    yield from rebuilds
    for pragma in "user_version", "application_id":
        if value := run(f"PRAGMA {pragma}")[0][0]:
            yield f"PRAGMA {pragma} = {value};"
    yield "COMMIT;"
    yield "PRAGMA foreign_keys = ON;"


def _ended(sql: str) -> str:
    return f"{sql};" if sqlite3.complete_statement(f"{sql};") else f"{sql}\n;"


def _content_option(definition: str) -> str | None:
    words = list(words_of(definition))
    options = zip(words, words[1:], words[2:], strict=False)
    return next((value for *name, value in options if name == ["content", "="]), None)


def _inserts(run: Run, table: str, module: str) -> Iterator[str]:
    """Read a table in parts, because the size of a result is limited."""
    described = run(f"PRAGMA table_xinfo({table})")
    columns = [quoted(name) for _, name, *_, is_hidden in described if not is_hidden]
    key = rowid_name([name for _, name, *_ in described])
    try:
        run(f"SELECT {key} FROM {table} LIMIT 0")
    except sqlite3.OperationalError:  # WITHOUT ROWID
        key = None
    if module.startswith("fts") and key:
        columns.insert(0, key)
    names = ", ".join(columns)
    size, count, last = _PAGE_ROWS, 0, None
    while True:
        part = f"ORDER BY {key} LIMIT {size}" if key else f"LIMIT {size} OFFSET {count}"
        after = "" if last is None else f"WHERE {key} > {last}"
        try:
            rows = run(f"SELECT {key or 'NULL'}, {names} FROM {table} {after} {part}")
        except sqlite3.DataError:
            if (size := size // 4) == 0:
                raise
            continue
        yield from (f"INSERT INTO {table} ({names}) VALUES {_values(row[1:])};" for row in rows)
        if len(rows) < size:
            return
        count, last = count + size, rows[-1][0]


def _values(row: tuple[Any, ...]) -> str:
    return f"({', '.join(map(_value, row))})"


def _value(value: Any) -> str:
    if isinstance(value, str):
        return _text(value)
    if isinstance(value, bytes):
        return f"x'{value.hex()}'"
    if isinstance(value, float) and math.isinf(value):
        return "9e999" if value > 0 else "-9e999"
    return "NULL" if value is None else repr(value)


def _text(value: str) -> str:
    """Return an expression for a database with any encoding, which a BLOB cast to text is not.

    SQL cannot contain a null character, and a file that is read as text loses carriage returns.
    """
    for character in "\0\r":
        if character in value:
            marker = f"<{ord(character)}>"
            while marker in value:
                marker = f"<{secrets.token_hex(4)}>"
            inner = _text(value.replace(character, marker))
            return f"replace({inner}, '{marker}', char({ord(character)}))"
    return literal(value)
