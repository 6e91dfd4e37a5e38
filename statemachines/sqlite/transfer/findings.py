"""Finds what would fail in a replicated database, although a file works in its application."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from itertools import pairwise

from statemachines.sqlite.protocol import RESERVED, RESERVED_PREFIX, ROW_BYTES_MAX
from statemachines.sqlite.store.functions import REFUSED_IN_COMMANDS, TIME_FUNCTIONS
from statemachines.sqlite.store.tables import BATCHES, MIGRATIONS
from statemachines.sqlite.store.writer import Writer
from statemachines.sqlite.syntax import calls_in, quoted, unquoted, words_of


def find_problems(writer: Writer) -> list[str]:
    """Return a text for each table, view, index or trigger that commands cannot use."""
    problems: list[str] = []
    for kind, name, sql in writer.run(
        "SELECT type, name, sql FROM sqlite_master WHERE sql NOT NULL AND name NOT GLOB 'sqlite_*'"
    ):
        if name.lower().startswith(RESERVED_PREFIX):
            found = [] if name in (BATCHES, MIGRATIONS) else [RESERVED]
        else:
            found = list(_refused_calls(kind, sql))
            if kind in ("table", "view"):
                found += _compile_errors(writer, quoted(name))
            if kind == "table" and not found:
                found += _large_rows(writer, quoted(name))
        problems += [f"{kind} {name}: {text}" for text in dict.fromkeys(found)]
    return problems


def _refused_calls(kind: str, sql: str) -> Iterator[str]:
    """These compile, and are refused when they run."""
    words = list(words_of(sql))
    called = {unquoted(word) for word, following in pairwise(words) if following == "("}
    for function in sorted(called.intersection(REFUSED_IN_COMMANDS)):
        yield f"{function}() is not allowed in commands"
    if not called.isdisjoint(TIME_FUNCTIONS) and not {"'localtime'", "'utc'"}.isdisjoint(words):
        yield "'localtime' and 'utc' are not allowed in commands"
    if kind in ("table", "index") and any(
        not arguments.strip() or "'now'" in arguments.lower()
        for _, arguments in calls_in(sql, TIME_FUNCTIONS)
    ):
        yield "an index, generated column or CHECK constraint cannot use the current time"


def _compile_errors(writer: Writer, table: str) -> Iterator[str]:
    """Compiling finds missing functions, collations, modules, tables and parent keys."""
    try:
        described = writer.run(f"PRAGMA table_xinfo({table})")
    except sqlite3.Error as error:
        yield str(error)
        return
    columns = [quoted(name) for _, name, *_, is_hidden in described if not is_hidden]
    for sql in (
        *(f"SELECT * FROM {table} ORDER BY {column}" for column in columns),
        f"INSERT INTO {table} DEFAULT VALUES",
        f"UPDATE {table} SET {', '.join(f'{column} = {column}' for column in columns)}",
        f"DELETE FROM {table} WHERE 1",
    ):
        try:
            writer.run(f"EXPLAIN {sql}")
        except sqlite3.Error as error:
            if "because it is a view" not in str(error) and "may not be modified" not in str(error):
                yield str(error)


def _large_rows(writer: Writer, table: str) -> Iterator[str]:
    if writer.path.stat().st_size <= ROW_BYTES_MAX:
        return
    with closing(writer.settings.connect(writer.path)) as unlimited:
        for row in unlimited.execute(f"PRAGMA table_info({table})").fetchall():
            size = f"length(CAST({quoted(row[1])} AS BLOB))"
            if unlimited.execute(
                f"SELECT 1 FROM {table} WHERE {size} > {ROW_BYTES_MAX}"
            ).fetchone():
                yield f"a value of {row[1]} has more than {ROW_BYTES_MAX} bytes and cannot be read"
