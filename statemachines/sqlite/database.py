"""A replicated SQL database that needs no code: ``raftyard serve statemachines:Database``."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, TypedDict

from consensus import command, query
from statemachines.sqlite.connection import Cursor, Parameters
from statemachines.sqlite.machine import SqliteMachine


class Result(TypedDict):
    """``rowcount`` and ``lastrowid`` as in ``sqlite3``, and the rows of RETURNING or SELECT."""

    rowcount: int
    lastrowid: int | None
    rows: list[tuple[Any, ...]]


def _result(cursor: Cursor) -> Result:
    return {"rowcount": cursor.rowcount, "lastrowid": cursor.lastrowid, "rows": cursor.fetchall()}


def _bound(parameters: Any) -> Parameters:
    if parameters is None:
        return ()
    if not isinstance(parameters, list | tuple | dict):
        raise TypeError(
            f"parameters must be a list, tuple or dictionary, not {type(parameters).__name__}"
        )
    return parameters


class Database(SqliteMachine):
    """Runs the SQL of its callers. Each call is one transaction."""

    @command
    def execute(self, sql: str, parameters: Parameters | None = None) -> Result:
        """Run one statement."""
        return _result(self.db.execute(sql, _bound(parameters)))

    @command
    def executemany(self, sql: str, parameters: Sequence[Parameters]) -> Result:
        """Run one statement once for each item of ``parameters``."""
        return _result(self.db.executemany(sql, map(_bound, _in_order(parameters, "parameters"))))

    @command
    def batch(self, statements: Sequence[str | Sequence[Any]]) -> list[Result]:
        """Run all statements or none. Each is SQL, or a pair of SQL and its parameters."""
        results = []
        for statement in _in_order(statements, "statements"):
            match statement:
                case str(sql) | [str(sql)]:
                    results.append(_result(self.db.execute(sql)))
                case [str(sql), parameters]:
                    results.append(_result(self.db.execute(sql, _bound(parameters))))
                case _:
                    raise TypeError("a statement must be SQL, or a pair of SQL and its parameters")
        return results

    @query
    def query(  # type: ignore[override]
        self, sql: str, parameters: Parameters | None = None, named: bool = False
    ) -> list[Any]:
        """Return the rows of a statement that only reads: tuples, or dictionaries if ``named``."""
        cursor = self.db.execute(sql, _bound(parameters))
        if not named:
            return cursor.fetchall()
        names = [column[0] for column in cursor.description or ()]
        if len(set(names)) < len(names):
            raise ValueError("two columns have the same name: rename one with AS")
        return [dict(zip(names, row, strict=True)) for row in cursor]


def _in_order(items: Any, name: str) -> Sequence[Any]:
    """Refuse text, and sets, whose order differs between members."""
    if not isinstance(items, list | tuple):
        raise TypeError(f"{name} must be a list or tuple, not {type(items).__name__}")
    return items
