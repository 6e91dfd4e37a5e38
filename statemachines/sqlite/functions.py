"""Replacements for the SQL functions whose results would differ between members."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, NoReturn

from consensus import context

TIME_FUNCTIONS: Final = {
    **dict.fromkeys(["date", "time", "datetime", "julianday"], (0,)),
    "strftime": (1,),
    **({"unixepoch": (0,)} if sqlite3.sqlite_version_info >= (3, 38) else {}),
    **({"timediff": (0, 1)} if sqlite3.sqlite_version_info >= (3, 43) else {}),
}
"""Each with the positions of the arguments that can be 'now'."""

_KEYWORDS: Final = {"current_date": "date", "current_time": "time", "current_timestamp": "datetime"}
_NOW: Final = ("now", "subsec", "subsecond") if sqlite3.sqlite_version_info >= (3, 42) else ("now",)
_OF_ONE_MEMBER: Final = (
    "total_changes",
    "sqlite_version",
    "sqlite_source_id",
    "sqlite_compileoption_get",
    "sqlite_compileoption_used",
    "sqlite_offset",
    "fts5_source_id",
)
_UNSAFE: Final = ("load_extension", "fts3_tokenizer")

Refuse = Callable[[str], NoReturn]


def _word(argument: Any) -> str:
    """Return an argument as SQLite compares it with keywords such as 'now'."""
    if isinstance(argument, bytes):
        argument = argument[:16].decode("latin-1")
    return argument[:16].partition("\0")[0].lower() if isinstance(argument, str) else ""


def reads_clock(function: str, *arguments: Any) -> bool:
    """Return whether a call of a time function depends on the current time."""
    positions = TIME_FUNCTIONS[function]
    return len(arguments) == positions[0] or any(
        _word(arguments[at]) in _NOW for at in positions if at < len(arguments)
    )


class TimeFunctions:
    """Replaces 'now' with ``context.now()``, and lets another connection compute the result."""

    def __init__(self, connection: sqlite3.Connection, refuse: Refuse | None) -> None:
        self._refuse = refuse
        self._original = sqlite3.connect(":memory:", check_same_thread=False)
        for name in TIME_FUNCTIONS:
            # Indexes accept only deterministic functions; see ``guards`` for 'now' in them.
            connection.create_function(name, -1, partial(self._call, name), deterministic=True)
        for keyword, name in _KEYWORDS.items():
            connection.create_function(keyword, 0, partial(self._call, name))

    def close(self) -> None:
        self._original.close()

    def _call(self, name: str, *given: Any) -> Any:
        positions = TIME_FUNCTIONS[name]
        arguments = [*given, "now"] if len(given) == positions[0] else list(given)
        words = list(map(_word, arguments))
        if self._refuse and not {"localtime", "utc"}.isdisjoint(words[positions[-1] + 1 :]):
            self._refuse(
                "'localtime' and 'utc' depend on the member's time zone and are not allowed in "
                "commands; 'now' is in UTC"
            )
        for at in positions:
            if at < len(words) and words[at] in _NOW:
                arguments[at] = context.now().replace(tzinfo=None).isoformat(" ", "milliseconds")
                if words[at] != "now" and name != "timediff":
                    arguments.append("subsec")
        sql = f"SELECT {name}({','.join('?' * len(arguments))})"
        return self._original.execute(sql, arguments).fetchone()[0]

    def integer(self, value: Any) -> int:
        """Convert a value as SQLite does."""
        if type(value) is int:
            return value
        return self._original.execute("SELECT CAST(? AS INT)", [value]).fetchone()[0] or 0


def refuse_unsafe_functions(connection: sqlite3.Connection, refuse: Refuse) -> None:
    """Remove the functions that load code. An authorizer would not see them in defaults."""
    _refuse_all(connection, _UNSAFE, refuse, "reaches outside the database and is not allowed")


def replicate_functions(connection: sqlite3.Connection, refuse: Refuse) -> TimeFunctions:
    """Make all functions of a connection depend on the running command only."""
    times = TimeFunctions(connection, refuse)
    bytes_max = connection.getlimit(sqlite3.SQLITE_LIMIT_LENGTH)

    def random_blob(size: Any) -> bytes:
        if (size := max(1, times.integer(size))) > bytes_max:
            raise OverflowError  # becomes "string or blob too big"
        return context.random().randbytes(size)

    # Like SQLite's, it never returns the one number for which abs() fails.
    connection.create_function(
        "random", 0, lambda: max(1, context.random().getrandbits(64)) - 2**63
    )
    connection.create_function("randomblob", 1, random_blob)
    _refuse_all(connection, _OF_ONE_MEMBER, refuse, "differs between members: use it in a query")
    return times


def _refuse_all(
    connection: sqlite3.Connection, names: Sequence[str], refuse: Refuse, reason: str
) -> None:
    def refused(name: str, *_: Any) -> NoReturn:
        refuse(f"{name}() {reason}")

    for name in names:
        for count in range(3):
            connection.create_function(name, count, partial(refused, name))
