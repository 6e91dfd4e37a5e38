"""Replacements for the SQL functions whose results would differ between members."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Sequence
from datetime import datetime
from functools import lru_cache, partial
from random import Random
from typing import Any, Final, NoReturn

from statemachines.sqlite.store.rules import of_one_member

TIME_FUNCTIONS: Final = {
    **dict.fromkeys(["date", "time", "datetime", "julianday"], (0,)),
    "strftime": (1,),
    **({"unixepoch": (0,)} if sqlite3.sqlite_version_info >= (3, 38) else {}),
    **({"timediff": (0, 1)} if sqlite3.sqlite_version_info >= (3, 43) else {}),
}
"""Each with the positions of the arguments that can be 'now'."""

_KEYWORDS: Final = {"current_date": "date", "current_time": "time", "current_timestamp": "datetime"}
_NOW: Final = ("now", "subsec", "subsecond") if sqlite3.sqlite_version_info >= (3, 42) else ("now",)
_OF_THE_LIBRARY: Final = (
    "sqlite_version",
    "sqlite_source_id",
    "sqlite_compileoption_get",
    "sqlite_compileoption_used",
    "fts5_source_id",
)
_OF_THE_CONNECTION: Final = ("total_changes", "sqlite_offset")
_UNSAFE: Final = ("load_extension", "fts3_tokenizer")
REFUSED_IN_COMMANDS: Final = (*_OF_THE_LIBRARY, *_OF_THE_CONNECTION, *_UNSAFE)

Refuse = Callable[[str], NoReturn]


def _word(argument: Any) -> str:
    """Return an argument as SQLite compares it with keywords such as 'now'."""
    if isinstance(argument, bytes):
        argument = argument[:16].decode("latin-1")
    return argument[:16].partition("\0")[0].lower() if isinstance(argument, str) else ""


def _is_date(argument: Any) -> bool:
    """Return whether an argument is certainly no keyword, without the cost of ``_word``."""
    return type(argument) in (int, float) or (type(argument) is str and argument[:1].isdigit())


@lru_cache(256)
def _call_sql(function: str, count: int) -> str:
    return f"SELECT {function}({','.join('?' * count)})"


def reads_clock(function: str, *arguments: Any) -> bool:
    """Return whether a call of a time function depends on the current time."""
    positions = TIME_FUNCTIONS[function]
    return len(arguments) == positions[0] or any(
        _word(arguments[at]) in _NOW for at in positions if at < len(arguments)
    )


class TimeFunctions:
    """Replaces 'now' with the result of ``now``, and lets another connection compute the result."""

    def __init__(
        self, connection: sqlite3.Connection, refuse: Refuse | None, now: Callable[[], datetime]
    ) -> None:
        self._refuse = refuse
        self._now = now
        self._original = sqlite3.Connection(":memory:", check_same_thread=False)
        self._cursor = self._original.cursor()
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
        if len(given) == len(arguments) == 1 and _is_date(given[0]):
            return self.compute(name, given[0])
        words = list(map(_word, arguments))
        if self._refuse and not {"localtime", "utc"}.isdisjoint(words[positions[-1] + 1 :]):
            self._refuse(
                "'localtime' and 'utc' depend on the member's time zone and are not allowed in "
                "commands; 'now' is in UTC"
            )
        for at in positions:
            if at < len(words) and words[at] in _NOW:
                arguments[at] = self._now().replace(tzinfo=None).isoformat(" ", "milliseconds")
                if words[at] != "now" and name != "timediff":
                    arguments.append("subsec")
        return self.compute(name, *arguments)

    def compute(self, name: str, *arguments: Any) -> Any:
        """Return the result of SQLite's own function."""
        return self._cursor.execute(_call_sql(name, len(arguments)), arguments).fetchone()[0]

    def integer(self, value: Any) -> int:
        """Convert a value as SQLite does."""
        if type(value) is int:
            return value
        return self._original.execute("SELECT CAST(? AS INT)", [value]).fetchone()[0] or 0


def refuse_unsafe_functions(connection: sqlite3.Connection, refuse: Refuse) -> None:
    """Remove the functions that load code. An authorizer would not see them in defaults."""

    def refused(name: str, *_: Any) -> NoReturn:
        refuse(f"{name}() reaches outside the database and is not allowed")

    _replace(connection, _UNSAFE, refused)


def replicate_functions(
    connection: sqlite3.Connection,
    refuse: Refuse,
    now: Callable[[], datetime],
    random: Callable[[], Random],
    is_logged: Callable[[], bool],
) -> TimeFunctions:
    """Make the functions of a connection take the time and random numbers from the arguments."""
    times = TimeFunctions(connection, refuse, now)
    bytes_max = connection.getlimit(sqlite3.SQLITE_LIMIT_LENGTH)

    def random_blob(size: Any) -> bytes:
        if (size := max(1, times.integer(size))) > bytes_max:
            raise OverflowError  # becomes "string or blob too big"
        return random().randbytes(size)

    def of_this_member(name: str, *arguments: Any) -> Any:
        if is_logged() or name in _OF_THE_CONNECTION:
            refuse(of_one_member(f"{name}()"))
        return times.compute(name, *arguments)

    # Like SQLite's, it never returns the one number for which abs() fails.
    connection.create_function("random", 0, lambda: max(1, random().getrandbits(64)) - 2**63)
    connection.create_function("randomblob", 1, random_blob)
    _replace(connection, (*_OF_THE_LIBRARY, *_OF_THE_CONNECTION), of_this_member)
    return times


def _replace(connection: sqlite3.Connection, names: Sequence[str], by: Callable[..., Any]) -> None:
    """Replace functions with ``by``, which receives the name before the arguments."""
    for name in names:
        for count in range(3):
            connection.create_function(name, count, partial(by, name))
