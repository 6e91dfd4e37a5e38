"""The functions and collations that a machine adds to SQLite."""

from __future__ import annotations

import hashlib
import sqlite3
from collections.abc import Callable
from contextlib import closing
from random import Random
from typing import Any, Final

from statemachines.sqlite.callbacks import (
    Absorb,
    Report,
    watched,
    watched_aggregate,
    watched_collation,
)
from statemachines.sqlite.syntax import unquoted, words_of

Define = Callable[["Functions"], None]

_OPERATORS: Final = ("like", "glob", "regexp", "match")
"""SQLite runs each of them as the function of that name."""
_BEFORE_TABLES: Final = ("into", "table", "references", "view")


class Functions:
    """Registers SQL functions. ``SqliteMachine.define_functions`` receives an instance.

    The methods whose names start with ``create`` work like those of ``sqlite3.Connection``.
    """

    def __init__(
        self,
        connection: sqlite3.Connection,
        random: Callable[[], Random],
        report: Report | None = None,
        absorb: Absorb | None = None,
    ) -> None:
        self._report, self._absorb = report, absorb
        self._connection = connection
        self._random = random
        self._names: set[str] = set()

    def create_function(
        self, name: str, narg: int, func: Callable[..., Any], *, deterministic: bool = False
    ) -> None:
        """Define a scalar function.

        To use it in an index or a generated column, set ``deterministic``.
        """
        func = watched(func, f"the SQL function {name}", self._report)
        self._connection.create_function(name, narg, func, deterministic=deterministic)
        self._names.add(f"SQL function {name.lower()}/{narg}")

    def create_aggregate(self, name: str, n_arg: int, aggregate_class: Callable[[], Any]) -> None:
        """Define an aggregate function."""
        aggregate_class = watched_aggregate(aggregate_class, f"the aggregate {name}", self._report)
        self._connection.create_aggregate(name, n_arg, aggregate_class)
        self._names.add(f"SQL function {name.lower()}/{n_arg}")

    def create_window_function(
        self, name: str, num_params: int, aggregate_class: Callable[[], Any]
    ) -> None:
        """Define an aggregate function that can also be used with OVER."""
        aggregate_class = watched_aggregate(aggregate_class, f"the aggregate {name}", self._report)
        self._connection.create_window_function(name, num_params, aggregate_class)
        self._names.add(f"SQL function {name.lower()}/{num_params}")

    def create_collation(self, name: str, compare: Callable[[str, str], int]) -> None:
        """Define a collation."""
        compare = watched_collation(compare, f"the collation {name}", self._absorb)
        self._connection.create_collation(name, compare)
        self._names.add(f"collation {name.lower()}")

    def random(self) -> Random:
        """Return the running statement's random number generator, for use in an SQL function."""
        return self._random()


def defined_names(define: Define) -> list[str]:
    """Return texts such as "SQL function casefold/1" and "collation german"."""
    with closing(sqlite3.Connection(":memory:")) as connection:
        define(functions := Functions(connection, Random))
    return sorted(functions._names)


def describe(define: Define) -> str:
    """Return a text that differs between machines with other names of functions; "" for none."""
    names = defined_names(define)
    digest = hashlib.sha256(ascii(names).encode()).hexdigest()[:8]
    return f"{len(names)} functions and collations ({digest})" if names else ""


def uses(sql: str, defined_name: str) -> bool:
    """Return whether SQL names one of ``defined_names``, with any number of arguments."""
    is_collation = defined_name.startswith("collation ")
    name = defined_name.removeprefix("collation " if is_collation else "SQL function ")
    name = name if is_collation else name.rpartition("/")[0]
    if name.isidentifier() and name not in sql.lower():
        return False
    words = ["", *words_of(sql), ""]
    for before, word, after in zip(words, words[1:], words[2:], strict=False):
        if unquoted(word) != name:
            continue
        is_call = word in _OPERATORS or (after == "(" and before not in _BEFORE_TABLES)
        if before == "collate" if is_collation else is_call:
            return True
    return False
