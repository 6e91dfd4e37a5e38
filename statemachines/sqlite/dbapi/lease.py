"""The client's side of the queue of writers; see ``statemachines.sqlite.store.leases``."""

from __future__ import annotations

import contextlib
import secrets
import sqlite3
import time
from collections.abc import Sequence
from concurrent.futures import Future
from contextvars import ContextVar
from typing import Final
from weakref import WeakValueDictionary

from consensus.plugins import call_in_children
from statemachines.sqlite.database import Database
from statemachines.sqlite.dbapi.calls import Call, Steps, Wait
from statemachines.sqlite.dbapi.errors import LockTimeout
from statemachines.sqlite.dbapi.options import Options
from statemachines.sqlite.protocol import Status, Turn

_QUEUED: Final[WeakValueDictionary[str, Future[str | None]]] = WeakValueDictionary()
"""For each ticket of this process, the next holder after it has left the queue, if that is known.

A connection watches the queue only after the earlier tickets of its process have left. The reply to
the last of their commits usually makes the watch unnecessary.
"""
call_in_children(_QUEUED.clear)

_MIGRATION: Final[ContextVar[WriterLease | None]] = ContextVar("migration", default=None)
"""The lease of the last migration that this thread or task has begun."""
_MIGRATION_PREFIX: Final = "migration-"
"""Begins the tickets of migrations, so that other processes can say what they have waited for."""
_LOCKED_BY_MIGRATION: Final = (
    "database is locked by the transaction of a migration. In a revision, write through "
    "op.get_bind() instead of a second connection, or pass transactional_ddl=False to "
    "context.configure(), which commits schema changes as sqlite3 does"
)


class WriterLease:
    """The place of one connection in the queue.

    It is requested for 1.5 times ``lease_s``, and renewed by the first statement after half of
    ``lease_s``. So a transaction can always pause for ``lease_s``, and needs no thread.

    Attributes:
        ticket: its name while the queue may contain it.
        timeout_s: for how long a statement waits for the lease.
        is_migration: ``Calls`` renews the lease in the background. Otherwise a write for which the
            migration waits would take the expired lease, and commit while the migration fails.
    """

    def __init__(self, options: Options) -> None:
        self.ticket: str | None = None
        self.timeout_s = options.timeout
        self.is_migration = False
        self._renewal_s = options.lease_s / 2
        self._lease_ms = round(options.lease_s * 1500)
        self._renewed_s = 0.0
        self._next_holder: Future[str | None] | None = None

    def begin_migration(self) -> None:
        """Set ``is_migration``, and let no other connection of this thread or task wait for it."""
        self.is_migration = True
        _MIGRATION.set(self)

    def renewal(self) -> Call:
        """Return the call that extends the lease."""
        return Call(Database.transaction_renew, (self.ticket, self._lease_ms))

    def acquire(self, ends_s: float, *, shared: bool = False) -> Steps[None]:
        """Wait for the lease, or raise ``LockTimeout`` at the monotonic time ``ends_s``."""
        yield from self.release()
        prefix = _MIGRATION_PREFIX if self.is_migration else ""
        try:
            while True:
                self.ticket = ticket = prefix + secrets.token_hex(12)
                self._next_holder = _QUEUED[ticket] = Future()
                if (yield from self._wait(ticket, ends_s, shared)):
                    return
                self.note_end()
        except sqlite3.Error:
            yield from self.release()
            raise

    def _wait(self, ticket: str, ends_s: float, shared: bool) -> Steps[bool]:
        """Join the queue and wait; return False if the ticket has expired meanwhile."""
        self._renewed_s = time.monotonic()
        turn = Turn.decode(
            (yield Call(Database.transaction_lock, (ticket, self._lease_ms, shared)))
        )
        if turn.status is Status.BUSY:
            raise LockTimeout("database is locked: too many transactions wait to write")
        migration = _MIGRATION.get()
        if migration is not None and migration.is_migration and migration.ticket in turn.behind:
            raise LockTimeout(_LOCKED_BY_MIGRATION)
        while turn.status is Status.WAITING:
            now_s = time.monotonic()
            wait_s = min(
                ends_s - now_s,
                self._renewed_s + self._renewal_s - now_s,
                turn.wait_ms / 1000 + 0.005,
            )
            after = next(filter(None, map(_QUEUED.get, reversed(turn.behind))), None)
            if wait_s > 0 and (yield Wait(ticket, wait_s, after)) is Status.GRANTED:
                return True
            turn = yield from self._renew()
            if turn.status is not Status.GRANTED:
                self.check_time(ends_s, turn.behind)
        return turn.status is Status.GRANTED

    def check_time(self, ends_s: float, blockers: Sequence[str] = ()) -> None:
        if time.monotonic() >= ends_s:
            if any(ticket.startswith(_MIGRATION_PREFIX) for ticket in blockers):
                raise LockTimeout(_LOCKED_BY_MIGRATION)
            raise LockTimeout(
                f"database is locked: other transactions wrote for {self.timeout_s:g} s (timeout)"
            )

    def keep(self) -> Steps[None]:
        """Renew the lease if that is due. The next call shows whether it was lost."""
        if time.monotonic() > self._renewed_s + self._renewal_s:
            yield from self._renew()

    def release(self) -> Steps[None]:
        """Leave the queue. If the group cannot be reached, the lease expires."""
        if (ticket := self.ticket) is not None:
            self.note_end()
            with contextlib.suppress(sqlite3.Error):
                yield Call(Database.transaction_unlock, (ticket,))

    def note_end(self, next_holder: str | None = None) -> None:
        """Forget the ticket, and wake the connection of this process that waits for it."""
        future, self._next_holder, self.ticket = self._next_holder, None, None
        if future is not None:
            future.set_result(next_holder)

    def _renew(self) -> Steps[Turn]:
        self._renewed_s = time.monotonic()
        return Turn.decode((yield self.renewal()))
