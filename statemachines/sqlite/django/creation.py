"""The database of ``manage.py test``: in memory, or the group at ``TEST["NAME"]``."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any, Final

from django.core.management import CommandError
from django.db.backends.sqlite3 import creation

from statemachines.sqlite import dbapi

TEST_APPLICATION_ID: Final = 0x52597465
"""The ``PRAGMA application_id`` of a database that tests may empty."""


def _drop_all(connection: dbapi.Connection) -> None:
    connection.execute("PRAGMA foreign_keys = OFF")
    connection.execute("BEGIN IMMEDIATE")
    for kind, name in _tables_and_views(connection):
        quoted = name.replace('"', '""')
        connection.execute(f'DROP {kind} IF EXISTS "{quoted}"')
    connection.commit()


def _tables_and_views(connection: dbapi.Connection) -> list[Any]:
    """Virtual tables come first: dropping one also drops the tables that hold its content."""
    return connection.execute(
        "SELECT type, name FROM sqlite_master WHERE type IN ('table', 'view') "
        "AND name NOT GLOB 'sqlite_*' AND name NOT GLOB ? ORDER BY rootpage",
        [f"{dbapi.RESERVED_PREFIX}*"],
    ).fetchall()


class DatabaseCreation(creation.DatabaseCreation):
    def tests_in_memory(self) -> bool:
        return bool(self.is_in_memory_db(self._get_test_db_name()))

    @contextlib.contextmanager
    def _connect(self, url: str) -> Iterator[dbapi.Connection]:
        options: dict[str, Any] = {**self.connection.get_connection_params(), "target": url}
        with (
            self.connection.wrap_database_errors,
            contextlib.closing(dbapi.connect(**options)) as connection,
        ):
            yield connection

    def _create_test_db(self, verbosity: int, autoclobber: bool, keepdb: bool = False) -> str:
        url: str = self._get_test_db_name()
        if self.tests_in_memory():
            return url
        with self._connect(url) as connection:
            # Two URLs can name the same group, so comparing NAME with TEST["NAME"] is not enough.
            if connection.execute("PRAGMA application_id").fetchall() != [(TEST_APPLICATION_ID,)]:
                if _tables_and_views(connection):
                    raise CommandError(
                        f'the database at TEST["NAME"] of {self.connection.alias!r} has tables '
                        "that no test created, and tests would delete them. Name an empty "
                        'database, or remove TEST["NAME"] to test in memory'
                    )
                connection.execute(f"PRAGMA application_id = {TEST_APPLICATION_ID}")
            if not keepdb:
                _drop_all(connection)
        return url

    def _destroy_test_db(self, test_database_name: str, verbosity: int) -> None:
        if not self.is_in_memory_db(test_database_name):
            with self._connect(test_database_name) as connection:
                _drop_all(connection)
                connection.execute("PRAGMA application_id = 0")
