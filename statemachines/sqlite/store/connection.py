"""``self.db``: the part of ``sqlite3.Connection`` and ``sqlite3.Cursor`` that can be replicated."""

from __future__ import annotations

import sqlite3
import weakref
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Any, Final, NoReturn, Self

from consensus.runtime.behaviours import (
    SQL_NAMED_PARAMETERS,
    SQL_REJECTS_IGNORED_SETTINGS,
    SQL_UNDONE_RETURNING,
)
from statemachines.sqlite import pragmas
from statemachines.sqlite.parameters import Parameters, by_name, has_names
from statemachines.sqlite.store import tables
from statemachines.sqlite.store.returning import has_returning, undone_if_rows_fail
from statemachines.sqlite.store.rules import is_active
from statemachines.sqlite.store.savepoints import WITH_BLOCK, Savepoints
from statemachines.sqlite.store.session import StoreSession
from statemachines.sqlite.syntax import first_word, statements_of

VALUE_BYTES: Final = 48
"""What each value counts towards ``result_bytes_max``, in addition to its length."""
_WITH_LENGTH: Final = frozenset({str, bytes})


class Connection:
    """The database connection that a command or query uses through ``self.db``.

    Attributes:
        row_factory: works as in ``sqlite3``, but applies only until the current command or query
            ends.
    """

    def __init__(self, session: StoreSession) -> None:
        self.row_factory: Callable[[Any, Any], Any] | None = None
        self._session: StoreSession | None = session
        self._unfinished: list[weakref.ref[sqlite3.Cursor]] = []
        self._savepoints = Savepoints()
        self._is_returning = False

    def execute(self, sql: str, parameters: Parameters = ()) -> Cursor:
        """Run one statement."""
        return Cursor(self)._run(sql, parameters, many=False)

    def executemany(self, sql: str, parameters: Iterable[Parameters]) -> Cursor:
        """Run one statement once for each item of ``parameters``."""
        return Cursor(self)._run(sql, parameters, many=True)

    def executescript(self, script: str) -> None:
        """Run statements that are separated by semicolons, within the call's transaction."""
        for statement in statements_of(script):
            self.execute(statement).fetchall()

    def cursor(self) -> Cursor:
        """Return a new cursor."""
        return Cursor(self)

    @property
    def schema_version(self) -> int:
        """The schema level, which is the number of migration scripts that have been applied."""
        session = self._usable_session()
        try:
            return len(tables.read_migrations(session.run))
        except sqlite3.Error as error:
            session.fail(error)

    @property
    def text_factory(self) -> Callable[[bytes], Any]:
        """Always ``str``. Assigning anything else raises ``NotSupportedError``."""
        return str

    @text_factory.setter
    def text_factory(self, factory: Callable[[bytes], Any]) -> None:
        if factory is not str and is_active(SQL_REJECTS_IGNORED_SETTINGS):
            raise sqlite3.NotSupportedError(
                "text_factory cannot be changed: use row_factory, or select CAST(column AS BLOB)"
            )

    def commit(self) -> NoReturn:
        """Raise ``NotSupportedError``. A command's transaction is committed automatically."""
        raise sqlite3.NotSupportedError(
            "commit() and rollback() are not allowed: a command is committed when it returns, "
            "and rolled back when it raises"
        )

    rollback = commit
    """Raise ``NotSupportedError``. To undo the changes of a command, raise an exception."""

    def __enter__(self) -> Self:
        """Begin a block whose changes, events and timers are undone if it raises."""
        if self._is_returning:  # SQLite's error would count as a fault of the host
            raise sqlite3.NotSupportedError(
                "the row_factory of a statement with RETURNING cannot call a command or begin a "
                "savepoint: loop over the rows instead"
            )
        self.execute(f"SAVEPOINT {WITH_BLOCK}")
        return self

    def __exit__(self, kind: type | None, *_: object) -> None:
        if kind is not None:
            self.execute(f"ROLLBACK TO {WITH_BLOCK}")
        self.execute(f"RELEASE {WITH_BLOCK}")

    def close(self) -> None:
        """Close this connection. This happens automatically at the end of each call."""
        session, self._session = self._session, None
        for reference in self._unfinished:
            if cursor := reference():
                cursor.close()
        if session is not None:
            session.reset_settings()

    def _usable_session(self) -> StoreSession:
        session = self._session
        if session is None:
            raise sqlite3.ProgrammingError(
                "the method has already returned, and its changes are kept; return rows with "
                "fetchall(), not a cursor"
            )
        if session.failure is not None:
            raise session.failure
        return session


class Cursor:
    """A cursor like ``sqlite3.Cursor``. Fetch its rows before your command or query returns.

    Attributes:
        connection: the ``Connection`` that has created the cursor.
        row_factory: works as in ``sqlite3``, and defaults to the connection's row factory. Set it
            before you call ``execute``.
    """

    description: Any = None
    """A 7-tuple for each result column, with the column name followed by six Nones.

    The attribute is None if the last statement has no result columns.
    """
    rowcount = -1
    """How many rows the last statement changed, if it begins with INSERT, UPDATE, DELETE or
    REPLACE; otherwise -1."""
    lastrowid: int | None = None
    """The rowid of the new row after ``execute`` of an INSERT. Read it before the next
    statement."""
    arraysize = 1
    """How many rows ``fetchmany`` returns by default."""
    _rows: Iterator[Any] = iter(())

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.row_factory = connection.row_factory

    def execute(self, sql: str, parameters: Parameters = ()) -> Self:
        """Run one statement and return this cursor.

        Any unread rows from the previous statement are discarded.
        """
        return self._run(sql, parameters, many=False)

    def executemany(self, sql: str, parameters: Iterable[Parameters]) -> Self:
        """Run one writing statement for each item of ``parameters``, and return this cursor."""
        return self._run(sql, parameters, many=True)

    def fetchone(self) -> Any:
        """Return the next row, or None if none is left."""
        return next(self._rows, None)

    def fetchmany(self, size: int | None = None) -> list[Any]:
        """Return the next ``size`` rows, or fewer at the end."""
        if size is None:
            size = self.arraysize if is_active(SQL_REJECTS_IGNORED_SETTINGS) else 1
        return list(islice(self._rows, size))

    def fetchall(self) -> list[Any]:
        """Return all remaining rows."""
        return list(self._rows)

    def close(self) -> None:
        """Discard the rows that were not read. The cursor can still run statements."""
        self._rows = Cursor._rows

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Any:
        return next(self._rows)

    def _run(self, sql: str, parameters: Any, *, many: bool) -> Self:
        connection = self.connection
        session = connection._usable_session()
        if not isinstance(sql, str):  # SQLite's module reports it
            return self._start(sql, parameters, many=many)
        if has_names(sql) and (not session.writes or is_active(SQL_NAMED_PARAMETERS)):
            sql, rows = by_name(sql, parameters if many else [parameters])
            parameters = rows if many else next(iter(rows))
        # A ``row_factory`` can run a statement within another, where SQLite allows no savepoint.
        may_undo = session.writes and not (many or connection._is_returning)
        if not (may_undo and has_returning(sql) and is_active(SQL_UNDONE_RETURNING)):
            self._start(sql, parameters, many=many)
            if may_undo:
                connection._savepoints.follow(sql)
            return self
        connection._is_returning = True
        try:
            with undone_if_rows_fail(session):
                return self._start(sql, parameters, many=many)
        finally:
            connection._is_returning = False

    def _start(self, sql: str, parameters: Any, *, many: bool) -> Self:
        connection = self.connection
        session = connection._usable_session()
        self._rows = Cursor._rows
        try:
            sql = session.take_settings(sql)
            raw = session.execute(sql, parameters, many)
        except (sqlite3.Error, MemoryError) as error:
            session.fail(error)
        self.description = raw.description
        if self.description is not None:
            unfinished = connection._unfinished
            unfinished[-2:] = [*(each for each in unfinished[-2:] if each()), weakref.ref(raw)]
            self._rows = _read_rows(raw, connection, self.row_factory)
            if session.writes and _may_write_with_rows(sql):
                # Constraints are checked, and savepoints possible, only after the last row.
                try:
                    self._rows = iter(self.fetchall())
                except BaseException:  # such as an error in ``row_factory``
                    raw.close()
                    raise
        elif raw.rowcount < 0:
            _check_ignored_pragma(session, sql)
        self.rowcount, self.lastrowid = raw.rowcount, raw.lastrowid
        return self


def _check_ignored_pragma(session: StoreSession, sql: str) -> None:
    """Raise if a statement without rows was a pragma that the session must not just ignore."""
    name, value = pragmas.parse_pragma(sql)
    if value is None or (session.writes and not is_active(SQL_REJECTS_IGNORED_SETTINGS)):
        return
    with session.storage_errors():
        encoding = session.run("PRAGMA encoding")[0][0] if name == "encoding" else ""
    if reason := pragmas.tuning_refusal(name, value, encoding):
        raise sqlite3.NotSupportedError(reason)


def _may_write_with_rows(sql: str) -> bool:
    """Return whether SQLite may count a statement that has rows as one that writes."""
    text = sql.lower()
    return "returning" in text or ("explain" in text and first_word(sql) == "explain")


def _read_rows(raw: sqlite3.Cursor, connection: Connection, factory: Any) -> Iterator[Any]:
    session = connection._usable_session()
    remaining = session.settings.result_bytes_max
    try:
        for row in raw:
            if session.failure is not None:
                session.check_collations()
            remaining -= VALUE_BYTES * len(row)
            for value in row:
                if type(value) in _WITH_LENGTH:
                    remaining -= len(value)
            if remaining < 0:
                raise sqlite3.DataError(
                    f"the result is larger than {session.settings.result_bytes_max} bytes "
                    "(result_bytes_max): read it in parts, with LIMIT"
                )
            yield row if factory is None else factory(raw, row)
        session.check_collations()
    except (sqlite3.Error, MemoryError) as error:
        if connection._session is None:
            raise
        raw.close()
        session.fail(error)
