"""Connections and cursors as PEP 249 describes them."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Self, Unpack

from statemachines.sqlite.dbapi.base import BaseConnection, BaseCursor
from statemachines.sqlite.dbapi.blobs import Blob
from statemachines.sqlite.dbapi.functions import require_definition
from statemachines.sqlite.dbapi.options import Keywords, checked_autocommit, checked_level
from statemachines.sqlite.dbapi.scripts import Script
from statemachines.sqlite.parameters import Parameters
from statemachines.sqlite.syntax import quoted
from statemachines.sqlite.transfer.dumps import dump


def connect(target: Any, **options: Unpack[Keywords]) -> Connection:
    """Return a connection to a ``statemachines.Database``.

    The group is not contacted until you run the first statement. Only one transaction can write at
    a time: the one that holds the write lease.

    Args:
        target: a URL, a list of endpoints, a ``Replica``, a client or a proxy. A URL can include
            any of the options, as in ``raftyard://host1:8001,host2:8001/Name?secret_file=path``.
        name: the name of the machine, if the group has several.
        transactions: with "serializable", the default, any statement begins a transaction. With
            "sqlite3" only INSERT, UPDATE, DELETE and REPLACE do, as in that module.
        reads: with "linearizable", the default, a read sees every earlier commit. With "local" the
            connected member answers from its own copy, which may be missing recent commits.
        autocommit: True commits each statement, and with False any statement begins a transaction.
            By default ``transactions`` and ``isolation_level`` decide.
        isolation_level: when a transaction acquires the write lease: at its first write with
            "DEFERRED", or as soon as it begins with "IMMEDIATE". With None, each statement outside
            ``BEGIN`` and ``COMMIT`` is committed by itself.
        timeout: seconds to wait for the lease, and for the answer to each statement.
        lease_s: how long a transaction that holds the lease may be idle while other writers are
            waiting.
        foreign_keys: whether to enforce foreign keys. Defaults to the state machine's setting.
        detect_types: as in ``sqlite3``.
        secret, cacert, cert, key: see ``Client``.
        secret_file: a file with the secret.
        check_same_thread, cached_statements: accepted for compatibility with ``sqlite3``, and
            ignored.

    Raises:
        InterfaceError: the URL or an option is invalid, or a file cannot be used.
    """
    return Connection(target, options)


class Connection(BaseConnection):
    """A connection returned by ``connect``, with the methods of ``sqlite3.Connection``."""

    @property
    def isolation_level(self) -> str | None:
        """See ``connect``. Assigning None commits the open transaction."""
        return self._state.isolation_level

    @isolation_level.setter
    def isolation_level(self, level: str | None) -> None:
        if checked_level(level) is None:
            self.commit()
        self._state.isolation_level = checked_level(level)

    @property
    def autocommit(self) -> bool | int:
        """See ``connect``. Assigning True commits the open transaction."""
        return self._state.autocommit

    @autocommit.setter
    def autocommit(self, value: bool | int) -> None:
        if checked_autocommit(value) is True:
            self.commit()
        self._state.autocommit = checked_autocommit(value)

    def cursor(self, factory: Callable[[Connection], Cursor] | None = None) -> Cursor:
        """Return a new cursor."""
        return (factory or Cursor)(self)

    def execute(self, sql: str, parameters: Parameters = ()) -> Cursor:
        """Run one statement with a new cursor."""
        return self.cursor().execute(sql, parameters)

    def executemany(self, sql: str, parameters: Iterable[Parameters]) -> Cursor:
        """Run one statement once for each item of ``parameters``, with a new cursor."""
        return self.cursor().executemany(sql, parameters)

    def executescript(self, script: str) -> Cursor:
        """Run statements that are separated by semicolons, with a new cursor."""
        return self.cursor().executescript(script)

    def _run_script(self, script: Script) -> None:
        """For the shell, which must know the statement that has failed."""
        self._calls.run(self._state.run_script(script))

    def commit(self) -> None:
        """Commit the transaction.

        The transaction ends even if the commit fails. There is one exception: with
        ``transactions="sqlite3"``, it stays open if a deferred foreign key is violated.
        """
        self._calls.run(self._state.commit())

    def rollback(self) -> None:
        """Roll the transaction back. This succeeds even if the group cannot be reached."""
        self._calls.run(self._state.rollback())

    def close(self) -> None:
        """Roll back any open transaction, and close the connection."""
        self._calls.run(self._state.close())

    def create_function(self, name: str = "", *definition: Any, **options: Any) -> None:
        """Check that the members define an SQL function with this name.

        Statements run on the members, so they use the members' definition rather than the function
        that you pass here.

        Raises:
            NotSupportedError: the state machine's ``define_functions`` does not define the
                function. With ``transactions="sqlite3"``, this call raises only for the name of a
                built-in SQLite function. For any other name, the error comes from the statement
                that uses it.
        """
        self._state.check_open()
        self._calls.run(require_definition("function", name, self._state.options))

    create_aggregate = create_window_function = create_function
    """Like ``create_function``."""

    def create_collation(self, name: str = "", *definition: Any, **options: Any) -> None:
        """Like ``create_function``, for a collation."""
        self._state.check_open()
        self._calls.run(require_definition("collation", name, self._state.options))

    def blobopen(
        self, table: str, column: str, row: int, /, *, readonly: bool = False, name: str = "main"
    ) -> Blob:
        """Open a BLOB in the row with the given rowid.

        Each write runs an UPDATE of the whole value.
        """

        def run(sql: str, parameters: Parameters) -> list[Any]:
            steps = self._state.execute(sql, parameters, is_dml=False)
            return list(self._calls.run(steps).rows)

        if name.lower() != "main":
            raise sqlite3.OperationalError(f"no such table: {name}.{table}")
        return Blob(run, quoted(table), column, row, readonly=readonly)

    def iterdump(self) -> Iterator[str]:
        """Yield SQL statements that recreate the database, reading it in a single transaction."""

        def run(sql: str, parameters: Parameters = ()) -> list[Any]:
            return list(self._calls.run(self._state.execute(sql, parameters)).rows)

        is_own = not self.in_transaction
        if is_own:
            run("BEGIN DEFERRED")
        try:
            yield from dump(run)
        finally:
            if is_own and not self._state.is_closed:
                self.rollback()

    def __enter__(self) -> Self:
        """Begin a block that commits at its end, or rolls back if it raises."""
        self._state.check_open()
        return self

    def __exit__(self, kind: type | None, *_: object) -> None:
        self._calls.run(self._state.end_block(has_raised=kind is not None))


class Cursor(BaseCursor):
    """A cursor with the attributes and methods of ``sqlite3.Cursor``."""

    def __init__(self, connection: Connection) -> None:
        super().__init__(connection)
        self.connection = connection
        """The connection in whose transaction the statements run."""

    def execute(self, sql: str, parameters: Parameters = ()) -> Self:
        """Run one statement and return this cursor, from which its rows can be fetched."""
        self._reset()
        self._receive(self._calls.run(self._state.execute(sql, parameters, in_parts=True)))
        return self

    def executemany(self, sql: str, parameters: Iterable[Parameters]) -> Self:
        """Run one writing statement for each item of ``parameters``, and return this cursor.

        With ``isolation_level=None`` and no open transaction, the items are applied atomically.
        Otherwise, if an item fails, the changes from the earlier items remain in the transaction.
        """
        self._reset()
        self._receive(self._calls.run(self._state.executemany(sql, parameters)), is_many=True)
        return self

    def executescript(self, script: str) -> Self:
        """Run statements that are separated by semicolons, and discard their rows.

        With ``transactions="sqlite3"``, any open transaction is committed first, and each statement
        outside BEGIN and COMMIT is committed by itself. Otherwise, each statement runs as if you
        had passed it to ``execute``.
        """
        self._reset()
        self._calls.run(self._state.executescript(script))
        return self

    def fetchone(self) -> Any:
        """Return the next row, or None if none is left."""
        return next(iter(self._fetch(1)), None)

    def fetchmany(self, size: int | None = None) -> list[Any]:
        """Return the next ``size`` rows, or fewer at the end. The default is ``arraysize``."""
        return self._fetch(self.arraysize if size is None else size)

    def fetchall(self) -> list[Any]:
        """Return all remaining rows."""
        return self._fetch(None)

    def close(self) -> None:
        """Discard the remaining rows. Later statements and fetches raise ``ProgrammingError``."""
        self._close()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Any:
        return next(iter(self._fetch(1)))

    def _fetch(self, count: int | None) -> list[Any]:
        while rest := self._rest_for(count):
            self._receive_part(rest, self._calls.run(rest.next_part()))
        return self._take(count)
