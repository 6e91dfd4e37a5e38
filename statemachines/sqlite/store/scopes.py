"""The contexts in which one command or query has ``self.db``."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING, Final

from consensus.errors import StorageError, UncertainError
from statemachines.sqlite.store import leases
from statemachines.sqlite.store.connection import Connection
from statemachines.sqlite.store.migrations import Migrations
from statemachines.sqlite.store.session import Reader, StoreSession

if TYPE_CHECKING:
    from statemachines.sqlite.store.store import Store

CURRENT: Final[ContextVar[Scope | None]] = ContextVar("SQLite scope", default=None)


class Scope:
    """One call of ``machine``. It takes a connection when it first uses the database."""

    def __init__(self, machine: object, store: Store, migrations: Migrations) -> None:
        self.machine = machine
        self.store = store
        self._migrations = migrations
        self._used: tuple[StoreSession, Connection] | None = None

    @property
    def session(self) -> StoreSession:
        return self._use()[0]

    @property
    def connection(self) -> Connection:
        return self._use()[1]

    def _use(self) -> tuple[StoreSession, Connection]:
        if self._used is None:
            session = self._begin()
            self._used = session, Connection(session)
        return self._used

    def __enter__(self) -> None:
        self._token = CURRENT.set(self)

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        CURRENT.reset(self._token)
        failure = None
        if self._used is not None:
            self.connection.close()
            failure = self.session.failure
        failure = self._end(succeeded=error is None and failure is None) or failure
        if (
            failure is not error
            and failure
            and (error is None or isinstance(failure, StorageError | UncertainError))
        ):
            raise failure
        if type(error) is sqlite3.OperationalError and (
            "no such" in str(error) or "no column" in str(error)
        ):
            reason = self._migrations.why_pending(self.store.migrations)
            if reason and not self._migrations.has_failed_with(error):
                error.args = (f"{error} ({reason})",)

    def _begin(self) -> StoreSession:
        raise NotImplementedError

    def _end(self, *, succeeded: bool) -> Exception | None:
        """Return an error of ``_begin``, which counts even if the call has caught it."""
        raise NotImplementedError


class CommandScope(Scope):
    """A savepoint in the transaction of a batch.

    Attributes:
        leases: the queue, which becomes that of the batch if the command succeeds.
        has_turn: the command has waited for its turn in the queue. Another command that uses the
            database ends the lease of the open transaction.
        foreign_keys: overrides the machine's setting; see ``Batches.must_end``.
    """

    has_turn = False
    foreign_keys: bool | None = None
    _failure: Exception | None = None

    def __enter__(self) -> None:
        self.leases = self.store.batches.new_leases
        super().__enter__()

    def _begin(self) -> StoreSession:
        try:
            writer = self.store.batches.take_writer(self.foreign_keys)
            writer.begin_command()
        except StorageError as error:
            self._failure = error
            raise
        return writer

    def _end(self, *, succeeded: bool) -> Exception | None:
        batches = self.store.batches
        if self._used is not None:
            batches.writer.end_command(keep=succeeded)
            if self.leases and not self.has_turn:
                self.leases = leases.without(self.leases, leases.holder(self.leases))
        if succeeded:
            batches.new_leases = self.leases
        return self._failure

    @contextmanager
    def without_batch(self) -> Iterator[None]:
        """Enter the scope in a transaction of its own, as in a unit test."""
        batches = self.store.batches
        batches.begin()
        try:
            with self:
                yield
            batches.commit(None, b"", 0)
            self.store.read_migrations()
        finally:
            batches.end()


class QueryScope(Scope):
    """A read transaction."""

    _reader: Reader | None = None

    def _begin(self) -> StoreSession:
        self._reader = self.store.begin_read()
        return self._reader

    def _end(self, *, succeeded: bool) -> None:
        if self._reader is not None:
            self.store.end_read(self._reader)
