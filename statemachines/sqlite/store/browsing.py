"""The tables of a database, as the console pages through them."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import Any, Final

from consensus.plugins import StoredTable
from statemachines.sqlite.store.connection import Connection
from statemachines.sqlite.syntax import quoted

COUNTED_MAX: Final = 2_000_000
"""SQLite reads a whole table to count its rows."""
RANGE_ROWS_MAX: Final = 100
"""The rows of one statement."""
RANGE_CHARACTERS: Final = 200
ROW_CHARACTERS: Final = 100_001


def tables_of(database: Connection) -> dict[str, StoredTable]:
    """Return the program's tables by name. They can be used until the running query ends."""
    return {
        name: SqlTable(database, name)
        for _, name, kind, *_ in sorted(database.execute("PRAGMA main.table_list"))
        if kind in ("table", "virtual") and not name.startswith(("sqlite_", "_raftyard"))
    }


class SqlTable(StoredTable):
    """Rows by their primary key, or by their rowid if a row has NULL in that key."""

    def __init__(self, database: Connection, name: str) -> None:
        self._database = database
        self._table = quoted(name)

    def range(
        self, start: Any = None, stop: Any = None, *, reverse: bool = False
    ) -> Iterator[tuple[Any, Any]]:
        limits = {">=": start, "<": stop}
        while True:
            given = [each for each in limits.items() if each[1] is not None]
            rows = list(self._select(given, "DESC" if reverse else "ASC", RANGE_CHARACTERS))
            yield from rows
            if len(rows) < RANGE_ROWS_MAX:
                return
            last_key = rows[-1][0]
            limits = {">=": start, "<": last_key} if reverse else {">": last_key, "<": stop}

    def __getitem__(self, key: Any) -> Any:
        try:
            return next(self._select([("=", key)], "ASC", ROW_CHARACTERS))[1]
        except StopIteration, OverflowError, sqlite3.ProgrammingError:  # not a key of this table
            raise KeyError(key) from None

    def __str__(self) -> str:
        rows = f"SELECT 1 FROM {self._table} LIMIT {COUNTED_MAX + 1}"
        try:
            (count,) = self._database.execute(f"SELECT count(*) FROM ({rows})").fetchone()
        except sqlite3.OperationalError:  # some virtual tables cannot be scanned
            return "table"
        return f"table of {'more than ' if count > COUNTED_MAX else ''}{min(count, COUNTED_MAX):,}"

    def _select(
        self, limits: Sequence[tuple[str, Any]], direction: str, characters_max: int
    ) -> Iterator[tuple[Any, dict[str, Any]]]:
        """Yield the first rows whose keys satisfy each comparison in ``limits``."""
        names, keys = self._columns
        cells = [
            f"iif(typeof({each}) IN ('text', 'blob'), substr({each}, 1, {characters_max}), {each})"
            for each in map(quoted, names)
        ]
        key, marks = ", ".join(keys), ", ".join("?" * len(keys))
        where = " AND ".join(f"({key}) {operator} ({marks})" for operator, _ in limits) or "1"
        order = ", ".join(f"{each} {direction}" for each in keys)
        rows = self._database.execute(
            f"SELECT {key}, {', '.join(cells)} FROM {self._table} WHERE {where} "
            f"ORDER BY {order} LIMIT {RANGE_ROWS_MAX}",
            [part for _, each in limits for part in (each if type(each) is tuple else [each])],
        )
        for row in map(tuple, rows):
            values = dict(zip(names, row[len(keys) :], strict=True))
            yield row[: len(keys)] if len(keys) > 1 else row[0], values

    @cached_property
    def _columns(self) -> tuple[list[str], list[str]]:
        """Return the names of the columns, and the SQL of those that identify a row."""
        described = self._database.execute(f"PRAGMA main.table_xinfo({self._table})").fetchall()
        names = [name for _, name, *_, hidden in described if hidden != 1]
        key = sorted((at, name, not_null) for _, name, _, not_null, _, at, _ in described if at)
        nulls = " OR ".join(f"{quoted(name)} IS NULL" for _, name, not_null in key if not not_null)
        with_null = f"SELECT 1 FROM {self._table} WHERE {nulls} LIMIT 1"
        if key and not (nulls and self._database.execute(with_null).fetchone()):
            return names, [quoted(name) for _, name, _ in key]
        return names, ["_rowid_"]
