"""Sorts statements into reads, writes, and those that the connection handles itself."""

from __future__ import annotations

import contextlib
import functools
import re
import sqlite3
from itertools import islice
from typing import Final, Literal, NamedTuple

from statemachines.sqlite.pragmas import STORED
from statemachines.sqlite.syntax import is_vacuum, main_verb, unquoted, words_of

Kind = Literal[
    "read", "write", "vacuum",
    "begin", "commit", "rollback", "savepoint", "release", "rollback_to",
]  # fmt: skip

_CACHED_CHARACTERS_MAX: Final = 2_000
_CONTROL_WORDS_MAX: Final = 12
_OTHER_WRITES: Final = ("create", "drop", "alter", "analyze", "reindex", "attach", "detach")
_SYNTAX_ERROR: Final = re.compile("syntax error$|^incomplete input|^unrecognized token")
_NAME: Final = r"(?P<argument>[^\0;]+)"
_TRANSACTION: Final = r"(?:\0transaction(?:\0(?!to\0)[^\0;]+)?)?"
_CONTROL: Final[dict[Kind, str]] = {
    "begin": rf"begin(?:\0(?P<argument>deferred|immediate|exclusive))?{_TRANSACTION}",
    "commit": rf"(?:commit|end){_TRANSACTION}",
    "rollback": rf"rollback{_TRANSACTION}",
    "rollback_to": rf"rollback{_TRANSACTION}\0to(?:\0savepoint)?\0{_NAME}",
    "savepoint": rf"savepoint\0{_NAME}",
    "release": rf"release(?:\0savepoint)?\0{_NAME}",
}
"""Patterns for the words of a statement, joined by null characters."""


class Parsed(NamedTuple):
    """The kind of a statement, and its mode or savepoint in lower case."""

    kind: Kind
    argument: str = ""


def parse(sql: str) -> Parsed:
    """Return what a statement does. Raise its syntax error if it is of no known kind."""
    return (_parse_cached if len(sql) < _CACHED_CHARACTERS_MAX else _parse)(sql)


def _parse(sql: str) -> Parsed:
    verb = main_verb(sql)
    if verb in ("select", "values", "explain", ""):
        return Parsed("read")
    if verb in ("insert", "update", "delete", "replace"):
        return Parsed("write")
    if is_vacuum(sql):
        return Parsed("vacuum")
    if verb == "vacuum" and "into" in words_of(sql):
        raise sqlite3.NotSupportedError(
            "VACUUM INTO is not allowed, because the file would be on a member: export a backup"
        )
    words = list(islice(words_of(sql), _CONTROL_WORDS_MAX))
    text = "\0".join(words).strip("\0;")
    if len(words) < _CONTROL_WORDS_MAX:
        for kind, pattern in _CONTROL.items():
            if match := re.fullmatch(pattern, text):
                argument = match.groupdict().get("argument")
                return Parsed(kind, unquoted(argument) if argument else "")
    if verb == "pragma":
        names = list(map(unquoted, words))
        is_set = "=" in words or "(" in words
        return Parsed("write" if is_set and not STORED.isdisjoint(names) else "read")
    if verb not in _OTHER_WRITES:
        _check_syntax(sql)
    return Parsed("write")


def _check_syntax(sql: str) -> None:
    """Raise a syntax error here. As a write, the statement would need a right and a lease first."""
    with contextlib.closing(sqlite3.Connection(":memory:")) as empty:
        try:
            empty.execute(f"EXPLAIN {sql}")
        except sqlite3.Error as error:
            if _SYNTAX_ERROR.search(str(error)):
                raise


_parse_cached: Final = functools.lru_cache(1024)(_parse)
