"""``create_function`` and its relatives, which can only confirm what the members define."""

from __future__ import annotations

import sqlite3
from typing import Final

from statemachines.sqlite.dbapi.calls import Steps, read_once
from statemachines.sqlite.dbapi.options import Options
from statemachines.sqlite.protocol import Statement

_IS_BUILT_IN: Final = {
    "function": "SELECT builtin FROM pragma_function_list WHERE name = ? COLLATE NOCASE",
    "collation": "SELECT name IN ('BINARY', 'NOCASE', 'RTRIM') FROM pragma_collation_list "
    "WHERE name = ? COLLATE NOCASE",
}
"""Each query returns one row for each definition of a name."""


def require_definition(kind: str, name: str, options: Options) -> Steps[None]:
    """Raise ``NotSupportedError`` unless the machine defines a "function" or "collation".

    What SQLite has built in does not count: whoever replaces ``lower`` wants other results.
    Applications for ``sqlite3`` create their functions at each connect, and may never call them.
    So that mode accepts a name without any definition, whose use fails with "no such function".
    """
    if not isinstance(name, str):
        raise TypeError(f"the name of a {kind} must be str, not {type(name).__name__}")
    statement = Statement(_IS_BUILT_IN[kind], [name])
    rows = (yield from read_once(statement, is_local=options.reads_locally)).rows
    if name and not rows and options.transactions == "sqlite3":
        return
    if all(is_built_in for (is_built_in,) in rows):
        raise sqlite3.NotSupportedError(
            f"the members run all statements, and do not define the {kind} {name!r}: define it "
            "in a subclass of Database, with define_functions()"
        )
