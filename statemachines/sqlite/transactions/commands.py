"""The logged calls of a transaction. All members run them, so their results must never change."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Sequence
from typing import Any, Final

from consensus import context
from consensus.runtime.behaviours import SQL_OR_FAIL
from statemachines.sqlite.protocol import Answer, Statement, Status, Turn
from statemachines.sqlite.store import leases
from statemachines.sqlite.store.rules import is_active
from statemachines.sqlite.store.scopes import CommandScope
from statemachines.sqlite.syntax import is_vacuum
from statemachines.sqlite.transactions.statements import failed, repeat, run

TICKET_LENGTH_MAX: Final = 64
_NAMED_BLOCKERS_MAX: Final = 16


def lock(scope: CommandScope, ticket: str, lease_ms: int, shared: bool, limit_s: float) -> Turn:
    """Join the queue."""
    now_ms = context.entry().clock_ms
    queue = leases.without_expired(scope.leases, now_ms, None)
    if len(ticket) > TICKET_LENGTH_MAX or leases.blockers(queue, ticket) is not None:
        raise ValueError(f"a ticket is new, and has at most {TICKET_LENGTH_MAX} characters")
    if len(queue) >= leases.QUEUE_LENGTH_MAX:
        return Turn(status=Status.BUSY)
    scope.leases = (*queue, leases.Place(ticket, bool(shared), 0, now_ms + int(limit_s * 1000)))
    return renew(scope, ticket, lease_ms)


def renew(scope: CommandScope, ticket: str, lease_ms: int) -> Turn:
    """Extend a lease or a place in the queue, and remove the expired ones of others."""
    now_ms = context.entry().clock_ms
    queue = leases.without_expired(scope.leases, now_ms, ticket)
    scope.leases = leases.renewed(queue, ticket, now_ms + max(0, int(lease_ms)))
    turn = Turn(status=leases.status_of(scope.leases, ticket))
    if blockers := leases.blockers(scope.leases, ticket):
        turn.wait_ms = max(place.expires_ms for place in blockers) - now_ms
        turn.behind = [place.ticket for place in blockers[-_NAMED_BLOCKERS_MAX:]]
    return turn


def unlock(scope: CommandScope, ticket: str | None) -> None:
    """Leave the queue."""
    scope.leases = leases.without(scope.leases, ticket)


def commit(
    scope: CommandScope,
    ticket: str,
    writes: Iterable[Statement],
    time_ms: int,
    foreign_keys: bool | None,
) -> Turn:
    """Run the writes of a transaction that still has the lease, and name the next holder."""
    if leases.holder(scope.leases) != ticket:
        return Turn(status=Status.LOST)
    _take_turn(scope, ticket, foreign_keys)
    repeat(scope.store.writer, scope.connection, ticket, time_ms, writes, 0)
    return Turn(next=leases.holder(scope.leases))


def autocommit(
    scope: CommandScope,
    ticket: str | None,
    encoded: Sequence[Any],
    foreign_keys: bool | None,
    types: bool,
) -> Answer:
    """Run one statement, unless another transaction has the lease.

    The statement is decoded last, because a malformed one has always had to wait for its turn too.
    """
    if ticket is None or leases.holder(scope.leases) != ticket:
        if foreign_keys not in (None, scope.store.writer.settings.foreign_keys):
            return Answer(status=Status.EXCLUSIVE)
        if scope.leases:
            scope.leases = leases.without_expired(scope.leases, context.entry().clock_ms, ticket)
        if leases.holder(scope.leases) not in (None, ticket):
            return Answer(status=Status.BUSY)
    _take_turn(scope, ticket, foreign_keys)
    if is_vacuum(encoded[0]):
        vacuum(scope)
        encoded = Statement("").encode()
    session, statement = scope.session, Statement.decode(encoded)
    try:
        return run(session, scope.connection, statement, types)
    except sqlite3.IntegrityError as error:
        # An exception undoes all rows, as executemany promises. OR FAIL must keep earlier rows.
        if statement.is_many or session.failure is not None or not is_active(SQL_OR_FAIL):
            raise
        return failed(error)


def vacuum(scope: CommandScope) -> None:
    scope.connection.execute("SELECT 1")  # begins the command's savepoint
    scope.store.batches.request_vacuum()


def _take_turn(scope: CommandScope, ticket: str | None, foreign_keys: bool | None) -> None:
    scope.leases, scope.has_turn = leases.without(scope.leases, ticket), True
    scope.foreign_keys = None if foreign_keys is None else bool(foreign_keys)
