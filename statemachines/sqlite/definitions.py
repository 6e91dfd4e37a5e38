"""The functions and collations that a machine adds to SQLite."""

from __future__ import annotations

import hashlib
import sqlite3
from collections.abc import Callable
from contextlib import closing
from random import Random
from typing import Any

Define = Callable[["Functions"], None]


class Functions:
    """The argument of ``SqliteMachine.define_functions``.

    The methods that begin with ``create`` are those of ``sqlite3.Connection``.
    """

    def __init__(self, connection: sqlite3.Connection, random: Callable[[], Random]) -> None:
        self._connection = connection
        self._random = random
        self._names: set[str] = set()

    def create_function(
        self, name: str, narg: int, func: Callable[..., Any], *, deterministic: bool = False
    ) -> None:
        """Define a scalar function. Indexes and generated columns need ``deterministic``."""
        self._connection.create_function(name, narg, func, deterministic=deterministic)
        self._names.add(f"{name.lower()}/{narg}")

    def create_aggregate(self, name: str, n_arg: int, aggregate_class: Callable[[], Any]) -> None:
        """Define an aggregate function."""
        self._connection.create_aggregate(name, n_arg, aggregate_class)
        self._names.add(f"{name.lower()}/{n_arg}")

    def create_window_function(
        self, name: str, num_params: int, aggregate_class: Callable[[], Any]
    ) -> None:
        """Define an aggregate function that can also be used with OVER."""
        self._connection.create_window_function(name, num_params, aggregate_class)
        self._names.add(f"{name.lower()}/{num_params}")

    def create_collation(self, name: str, compare: Callable[[str, str], int]) -> None:
        """Define a collation."""
        self._connection.create_collation(name, compare)
        self._names.add(name.lower())

    def random(self) -> Random:
        """Return the generator for the running statement. Call this within a function."""
        return self._random()


def describe(define: Define) -> str:
    """Return a text that differs between machines with other names of functions; "" for none."""
    with closing(sqlite3.connect(":memory:")) as connection:
        define(functions := Functions(connection, Random))
    names = sorted(functions._names)
    digest = hashlib.sha256(ascii(names).encode()).hexdigest()[:8]
    return f"{len(names)} functions and collations ({digest})" if names else ""
