"""``create_function`` and its relatives, which can only confirm what the members define."""

from __future__ import annotations

import sqlite3
from typing import Final

from statemachines.sqlite.dbapi.calls import Call, Steps

_DEFINED: Final = {
    "function": "SELECT 1 FROM pragma_function_list WHERE name = ? COLLATE NOCASE AND NOT builtin",
    "collation": "SELECT 1 FROM pragma_collation_list WHERE name = ? COLLATE NOCASE "
    "AND name NOT IN ('BINARY', 'NOCASE', 'RTRIM')",
}
"""What SQLite has built in does not count: whoever replaces ``lower`` wants other results."""


def require_definition(kind: str, name: str) -> Steps[None]:
    """Raise ``NotSupportedError`` unless the machine defines a "function" or "collation"."""
    if not isinstance(name, str):
        raise TypeError(f"the name of a {kind} must be str, not {type(name).__name__}")
    answer = yield Call("read_once", ([_DEFINED[kind], [name], False], False))
    if not answer["rows"]:
        raise sqlite3.NotSupportedError(
            f"the members run all statements, and do not define the {kind} {name!r}: define it "
            "in a subclass of Database, with define_functions()"
        )
