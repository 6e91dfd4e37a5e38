"""Alembic's migrations on the replicated database.

``batch_alter_table`` copies a table and drops the original. While foreign keys are enforced, the
``DROP TABLE`` runs the ``ON DELETE`` actions of the rows that refer to the table. So a connection
that is given to Alembic enforces no foreign keys until it returns to its pool, and checks all of
them before each commit of a write.

Such a connection also keeps its lease while a revision pauses; see ``WriterLease.is_migration``.
"""

from __future__ import annotations

import re
from typing import Any, Final

from alembic.ddl.impl import DefaultImpl
from alembic.ddl.sqlite import SQLiteImpl
from alembic.util import CommandError
from sqlalchemy import Connection, Dialect, Engine, Table, event, exc
from sqlalchemy.pool import ConnectionPoolEntry

from statemachines.sqlite import dbapi, pragmas

_SUSPENDED: Final = "raftyard_foreign_keys_suspended"
_IS_ATOMIC: Final = "raftyard_atomic_migration"
_WROTE: Final = "raftyard_wrote"
_READ: Final = re.compile(r"\s*(SELECT|PRAGMA)\b", re.IGNORECASE)
_WRITE_WITHOUT_BEGIN: Final = re.compile(r"\s*(CREATE|ALTER|DROP|WITH)\b", re.IGNORECASE)


def register(dialect: Dialect) -> None:
    """Extend Alembic's implementation for SQLite, which an application may have replaced."""
    current = DefaultImpl.get_by_dialect(dialect)
    if not issubclass(current, _ReplicatedImpl):
        type("RaftyardImpl", (_ReplicatedImpl, current), {"__dialect__": "sqlite"})


def watch(engine: Engine) -> None:
    """Prepare each connection of an engine for migrations, and clean up after them."""
    event.listen(engine, "engine_connect", lambda connection: register(connection.dialect))

    @event.listens_for(engine, "checkin")
    def end_migration(_: Any, entry: ConnectionPoolEntry) -> None:
        driver: Any = entry.driver_connection
        if entry.info.pop(_IS_ATOMIC, None) is not None and driver is not None:
            driver._state.end_migration()
        if entry.info.pop(_SUSPENDED, False) and driver is not None:
            if driver.in_transaction:  # the pool does not reset its connections
                entry.invalidate()
            else:
                driver.foreign_keys = True


def _enforces_foreign_keys(connection: Connection) -> bool:
    # Not through SQLAlchemy, which would begin a transaction that Alembic then does not commit.
    driver: Any = connection.connection.dbapi_connection
    return bool(driver.execute("PRAGMA foreign_keys").fetchone()[0])


def _suspend_foreign_keys(connection: Connection) -> None:
    driver: Any = connection.connection.driver_connection
    if driver.in_transaction or not _enforces_foreign_keys(connection):
        return
    driver.foreign_keys = False
    connection.info[_SUSPENDED] = True
    _check_at_commits(connection)


def _check_at_commits(connection: Connection) -> None:
    event.listen(connection, "after_cursor_execute", _note_write)
    event.listen(connection, "commit", _check_foreign_keys)


def _replace_enforcement(
    connection: Connection, cursor: Any, statement: str, parameters: Any, *_: Any
) -> tuple[str, Any]:
    """Let a revision turn foreign keys on again, although the upgrade's transaction is open.

    The driver would reject that pragma. The check before the commit takes its place: it fails if a
    later statement has needed an ``ON DELETE`` action.
    """
    driver: Any = connection.connection.driver_connection
    name, value = pragmas.parse_pragma(statement)
    turns_on = name == "foreign_keys" and pragmas.is_on(value or "")
    if turns_on and driver.in_transaction and not _enforces_foreign_keys(connection):
        _check_at_commits(connection)
        return "PRAGMA foreign_keys = OFF", parameters
    return statement, parameters


def _begin_migration(connection: Connection, transactional_ddl: bool | None) -> None:
    """Prepare a connection. Without an explicit choice, an earlier choice for it remains."""
    if transactional_ddl is not None:
        connection.info[_IS_ATOMIC] = transactional_ddl
    is_atomic = connection.info.setdefault(_IS_ATOMIC, True)
    driver: Any = connection.connection.driver_connection
    driver._state.begin_migration(follows_sqlite3=not is_atomic)
    _suspend_foreign_keys(connection)
    event.listen(connection, "before_cursor_execute", _begin_before_schema_change)
    event.listen(connection, "before_cursor_execute", _replace_enforcement, retval=True)


def _begin_before_schema_change(
    connection: Connection, cursor: Any, statement: str, *_: Any
) -> None:
    """With ``transactions=sqlite3`` the driver would commit these statements one by one."""
    driver: Any = connection.connection.dbapi_connection
    is_outside = not (driver.in_transaction or connection.dialect.detect_autocommit_setting(driver))
    if (
        is_outside
        and connection.info.get(_IS_ATOMIC, True)
        and _WRITE_WITHOUT_BEGIN.match(statement)
    ):
        driver.execute("BEGIN IMMEDIATE")


def _note_write(connection: Connection, cursor: Any, statement: str, *_: Any) -> None:
    if not _READ.match(statement):
        connection.info[_WROTE] = True


def _check_foreign_keys(connection: Connection) -> None:
    if not connection.info.pop(_WROTE, False):
        return
    driver: Any = connection.connection.dbapi_connection
    check = "SELECT * FROM pragma_foreign_key_check LIMIT 1"
    try:
        for table, rowid, parent, _ in driver.execute(check).fetchall():
            raise dbapi.IntegrityError(
                f"FOREIGN KEY constraint failed: row {rowid} of {table} refers to a row that "
                f"{parent} does not have. ON DELETE actions do not run in a migration, so change "
                f"or delete the rows of {table} in the migration"
            )
    except dbapi.Error as error:
        driver.rollback()
        raise exc.DBAPIError.instance(None, None, error, dbapi.Error) from error


class _ReplicatedImpl(SQLiteImpl):
    """Alembic selects one class for all SQLite drivers. This one changes nothing for the others."""

    def __init__(
        self,
        dialect: Any,
        connection: Connection | None,
        as_sql: bool,
        transactional_ddl: bool | None,
        *arguments: Any,
        **options: Any,
    ) -> None:
        self._replicated = dialect.driver.startswith("raftyard")
        if self._replicated and not as_sql and connection is not None:
            _begin_migration(connection, transactional_ddl)
        if self._replicated and transactional_ddl is None:
            transactional_ddl = True
        super().__init__(dialect, connection, as_sql, transactional_ddl, *arguments, **options)

    def emit_begin(self) -> None:
        if self._replicated:
            self.static_output("PRAGMA foreign_keys = OFF;")
        super().emit_begin()

    def prep_table_for_batch(self, batch_impl: Any, table: Table) -> None:
        connection = self.connection if self._replicated and not self.as_sql else None
        if connection is not None and _enforces_foreign_keys(connection):
            referring = connection.exec_driver_sql(
                "SELECT m.name FROM sqlite_master m, pragma_foreign_key_list(m.name) k "
                "WHERE m.type = 'table' AND m.name NOT GLOB ? AND k.\"table\" = ? COLLATE NOCASE",
                (f"{dbapi.RESERVED_PREFIX}*", table.name),
            ).scalar()
            if referring:
                raise CommandError(
                    f"rebuilding {table.name} would change the rows of {referring} that refer to "
                    "it, because this transaction enforces foreign keys. Commit before you pass "
                    "the connection to Alembic, which then turns them off"
                )
        super().prep_table_for_batch(batch_impl, table)
