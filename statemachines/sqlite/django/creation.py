"""The database of ``manage.py test``: in memory, or the group at ``TEST["NAME"]``."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from typing import Any, Final

from django.core.management import CommandError
from django.db.backends.sqlite3 import creation

from statemachines.sqlite import dbapi

TEST_APPLICATION_ID: Final = 0x52597465
"""The ``PRAGMA application_id`` of a database that tests may empty."""

_NO_PARALLEL_TESTS: Final = (
    'parallel tests cannot share the group at TEST["NAME"]: run them in one process, or remove '
    'TEST["NAME"] to test in memory'
)
_WORKER_AFTER_PORT: Final = re.compile(r":[0-9]+_(\w+_)?gw[0-9]+$")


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

    def _get_test_db_name(self) -> Any:
        """Ignore the name that pytest-django derives from ``NAME`` for a worker or for tox."""
        settings = self.connection.settings_dict
        if str(settings["TEST"]["NAME"]).startswith(f"test_{settings['NAME']}_"):
            settings["TEST"]["NAME"] = None
        return super()._get_test_db_name()

    def _clone_test_db(self, suffix: str, verbosity: int, keepdb: bool = False) -> None:
        if not self.tests_in_memory():
            raise CommandError(_NO_PARALLEL_TESTS)
        super()._clone_test_db(suffix, verbosity, keepdb)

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
        if _WORKER_AFTER_PORT.search(url):
            raise CommandError(_NO_PARALLEL_TESTS)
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
        if self.tests_in_memory():  # a spawned worker has read its copy from a file
            super()._destroy_test_db(test_database_name, verbosity)
        else:
            with self._connect(test_database_name) as connection:
                _drop_all(connection)
                connection.execute("PRAGMA application_id = 0")
