"""Django's SQLite backend on the driver of the replicated database.

A ``NAME`` of a database in memory, which Django's test runner sets, uses the ``sqlite3`` module.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Mapping
from typing import Any, Final

from django.core.exceptions import ImproperlyConfigured
from django.db import OperationalError
from django.db.backends.sqlite3 import base, features, introspection
from django.utils.asyncio import async_unsafe
from django.utils.functional import cached_property

from statemachines.sqlite import dbapi
from statemachines.sqlite.django.client import DatabaseClient
from statemachines.sqlite.django.creation import DatabaseCreation
from statemachines.sqlite.django.operations import DatabaseOperations

_TRANSACTION_MODES: Final = ("DEFERRED", "IMMEDIATE", "EXCLUSIVE")
_DETECT_TYPES: Final = dbapi.PARSE_DECLTYPES | dbapi.PARSE_COLNAMES


def _convert_placeholders(sql: str, parameters: Any) -> str:
    """Replace ``%s`` with ``?``, and ``%(name)s`` with ``:name``."""
    if isinstance(parameters, Mapping):
        return sql % {name: f":{name}" for name in parameters}
    return str(base.FORMAT_QMARK_REGEX.sub("?", sql)).replace("%%", "%")


class _Cursor(dbapi.Cursor):
    def execute(self, sql: str, parameters: Any = None) -> Any:
        if parameters is None:
            return super().execute(sql)
        return super().execute(_convert_placeholders(sql, parameters), parameters)

    def executemany(self, sql: str, parameters: Iterable[Any]) -> Any:
        ahead, parameters = itertools.tee(parameters)
        return super().executemany(_convert_placeholders(sql, next(ahead, ())), parameters)


class DatabaseFeatures(features.DatabaseFeatures):
    supports_uuid7_function = False  # it reads the clock of the member

    @property
    def can_clone_databases(self) -> bool:
        return bool(self.connection.creation.tests_in_memory())

    @cached_property
    def supports_json_field(self) -> bool:
        """Django's own test needs a transaction, which would wait for other writers."""
        try:
            with self.connection.cursor() as cursor:
                cursor.execute("SELECT json('1')")
        except OperationalError as error:
            if "no such function" in str(error):
                return False
            raise
        return True


class DatabaseIntrospection(introspection.DatabaseIntrospection):
    def get_table_list(self, cursor: Any) -> list[Any]:
        tables = super().get_table_list(cursor)
        return [table for table in tables if not table.name.startswith(dbapi.RESERVED_PREFIX)]


class DatabaseWrapper(base.DatabaseWrapper):
    """The vendor stays ``sqlite``, so that Django and applications generate SQL for SQLite."""

    display_name = "SQLite (Raftyard)"
    client_class = DatabaseClient
    creation_class = DatabaseCreation
    features_class = DatabaseFeatures
    introspection_class = DatabaseIntrospection
    ops_class = DatabaseOperations

    def get_connection_params(self) -> dict[str, Any]:
        name, options = self.settings_dict["NAME"], dict(self.settings_dict["OPTIONS"])
        # A deferred transaction that reads before it writes can conflict, and few views retry.
        self.transaction_mode = str(options.pop("transaction_mode", None) or "IMMEDIATE").upper()
        if self.transaction_mode not in _TRANSACTION_MODES:
            raise self._misconfigured(f"transaction_mode must be one of {_TRANSACTION_MODES}")
        self.init_commands = options.pop("init_command", "").split(";")
        if not isinstance(name, str) or not name:
            raise self._misconfigured("NAME must be a URL such as raftyard://HOST:PORT,HOST:PORT")
        if self.is_in_memory_db():
            local = {"database": name, "uri": True, "check_same_thread": False}
            return {**local, "detect_types": _DETECT_TYPES}
        defaults = {"target": name, "detect_types": _DETECT_TYPES, "foreign_keys": True}
        return {**defaults, **options, "isolation_level": None}

    def _misconfigured(self, reason: object) -> Any:
        return ImproperlyConfigured(f"settings.DATABASES[{self.alias!r}]: {reason}")

    @async_unsafe
    def get_new_connection(self, conn_params: dict[str, Any]) -> Any:
        if self.is_in_memory_db():
            return super().get_new_connection(conn_params)
        try:
            connection = dbapi.connect(**conn_params)
        except (TypeError, ValueError, dbapi.Error) as error:  # connect() does no I/O
            raise self._misconfigured(error) from None
        for command in filter(str.strip, self.init_commands):
            connection.execute(command)
        return connection

    def create_cursor(self, name: str | None = None) -> Any:
        if isinstance(self.connection, dbapi.Connection):
            return self.connection.cursor(_Cursor)
        return super().create_cursor(name)

    def disable_constraint_checking(self) -> bool:
        if self.connection is not None and self.connection.in_transaction:
            # Django expects SQLite to ignore the pragma here, and the driver would raise.
            with self.cursor() as cursor:
                return not cursor.execute("PRAGMA foreign_keys").fetchone()[0]
        return bool(super().disable_constraint_checking())

    def enable_constraint_checking(self) -> None:
        """Within a transaction, the code that has turned the checks off before it restores them."""
        if self.connection is None or not self.connection.in_transaction:
            super().enable_constraint_checking()

    def _set_autocommit(self, autocommit: bool) -> None:
        with self.wrap_database_errors:
            self.connection.isolation_level = None if autocommit else self.transaction_mode

    def _start_transaction_under_autocommit(self) -> None:
        self.cursor().execute(f"BEGIN {self.transaction_mode}")
