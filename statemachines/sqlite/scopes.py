"""The contexts in which one command or query has ``self.db``."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

from consensus.errors import StorageError, UncertainError
from statemachines.sqlite.connection import Connection
from statemachines.sqlite.migrations import Migrations
from statemachines.sqlite.session import Session
from statemachines.sqlite.store import Store

CURRENT: Final[ContextVar[Scope | None]] = ContextVar("SQLite scope", default=None)


class Scope:
    """One call of ``machine``."""

    _session: Session

    def __init__(self, machine: object, store: Store, migrations: Migrations) -> None:
        self.machine = machine
        self._store = store
        self._migrations = migrations

    def __enter__(self) -> None:
        self._session = self._begin()
        self.connection = Connection(self._session)
        self._token = CURRENT.set(self)

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        CURRENT.reset(self._token)
        self.connection.close()
        failure = self._session.failure
        self._end(succeeded=error is None and failure is None)
        if (
            failure is not error
            and failure
            and (error is None or isinstance(failure, StorageError | UncertainError))
        ):
            raise failure
        if type(error) is sqlite3.OperationalError and (
            "no such" in str(error) or "no column" in str(error)
        ):
            reason = self._migrations.why_pending(self._store.migrations)
            if reason and str(error) not in reason:
                error.args = (f"{error} ({reason})",)

    def _begin(self) -> Session:
        raise NotImplementedError

    def _end(self, *, succeeded: bool) -> None:
        raise NotImplementedError


class CommandScope(Scope):
    """A savepoint in the transaction of a batch."""

    def _begin(self) -> Session:
        self._store.writer.begin_command()
        return self._store.writer

    def _end(self, *, succeeded: bool) -> None:
        self._store.writer.end_command(keep=succeeded)

    @contextmanager
    def without_batch(self) -> Iterator[None]:
        """Enter the scope in a transaction of its own, as in a unit test."""
        writer = self._store.writer
        writer.begin()
        try:
            with self:
                yield
            writer.commit()
        finally:
            writer.rollback()
        self._store.committed(self._store.position, migrated=True)


class QueryScope(Scope):
    """A read transaction."""

    def _begin(self) -> Session:
        self._reader = self._store.take_reader()
        self._reader.begin(self._store.writer.schema_changes)
        return self._reader

    def _end(self, *, succeeded: bool) -> None:
        try:
            self._reader.end()
        finally:
            self._store.return_reader(self._reader)
