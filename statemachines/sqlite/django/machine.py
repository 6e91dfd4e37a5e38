"""A database with the SQL functions that Django adds to SQLite."""

from __future__ import annotations

import contextlib
import sqlite3
from typing import Any
from uuid import UUID

import django
from django.db.backends.sqlite3 import _functions

from statemachines.sqlite import Database, Functions


class _Registrar:
    """Stands in for the connection on which Django registers its functions."""

    def __init__(self, functions: Functions, probe: sqlite3.Connection) -> None:
        self._functions = functions
        self.create_aggregate = functions.create_aggregate
        self.execute = probe.execute  # Django asks whether SQLite has mathematical functions

    def create_function(self, name: str, count: int, function: Any, **options: Any) -> None:
        # The others would give each member a different result.
        if options.get("deterministic"):
            self._functions.create_function(name, count, function, deterministic=True)


class DjangoDatabase(Database):
    """A ``Database`` for Django: ``raftyard serve statemachines.sqlite.django:DjangoDatabase``.

    Django's SQL functions run on the members, so every member needs the same version of Django. The
    members do not need your Django project.
    """

    @classmethod
    def define_functions(cls, functions: Functions) -> None:
        super().define_functions(functions)
        with contextlib.closing(sqlite3.Connection(":memory:")) as probe:
            _functions.register(_Registrar(functions, probe))
        functions.create_function("RAND", 0, lambda: functions.random().random())
        functions.create_function(
            "UUIDV4", 0, lambda: UUID(int=functions.random().getrandbits(128), version=4).hex
        )

    def environment(self) -> str:
        """Return Django's feature release, so that the status can report members that differ."""
        return f"{super().environment()}, Django {django.VERSION[0]}.{django.VERSION[1]}"
