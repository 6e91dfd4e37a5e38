"""The member's side of the transactions of ``statemachines.sqlite.dbapi``.

A transaction reads from a snapshot on one member. To write, it takes the lease, and its statements
run on one member without being logged. Its commit is one command that runs the writes on all
members, with the same time and random numbers. ``docs/DBAPI.md`` describes the guarantees.

The functions return dictionaries with a ``status``:

| status | meaning |
|---|---|
| ``done`` | the statement has run; it may have an ``error`` |
| ``granted``, ``waiting`` | the ticket has the lease, or waits for it |
| ``lost`` | the ticket is not in the queue, or this member has not applied that far |
| ``unknown`` | this member does not have the transaction: send its earlier statements again |
| ``stale`` | the database may have changed since the transaction's reads: verify them |
| ``changed`` | one of the earlier reads has another result now |
| ``busy``, ``exclusive`` | the statement needs a shared lease, or an exclusive one |
"""

from __future__ import annotations

import hashlib
import marshal
import sqlite3
import time
from collections.abc import Sequence
from typing import Any, Final

from consensus import context
from consensus.errors import StorageError, UncertainError
from statemachines.sqlite import leases, parts
from statemachines.sqlite.connection import Connection, Cursor, bound, in_order
from statemachines.sqlite.readers import OpenRead
from statemachines.sqlite.scopes import CommandScope, Scope
from statemachines.sqlite.session import Session
from statemachines.sqlite.store import Store
from statemachines.sqlite.syntax import is_vacuum
from statemachines.sqlite.writer import Writer

Answer = dict[str, Any]
Statement = Sequence[Any]
"""SQL, parameters, whether it is for ``executemany``, and whether it has failed before."""

TICKET_LENGTH_MAX: Final = 64
_NAMED_BLOCKERS_MAX: Final = 16


# -- Commands ----------------------------------------------------------------------------------


def lock(scope: CommandScope, ticket: str, lease_ms: int, shared: bool, limit_s: float) -> Answer:
    """Join the queue."""
    now_ms = context.entry().clock_ms
    queue = leases.without_expired(scope.leases, now_ms, None)
    if len(ticket) > TICKET_LENGTH_MAX or leases.blockers(queue, ticket) is not None:
        raise ValueError(f"a ticket is new, and has at most {TICKET_LENGTH_MAX} characters")
    if len(queue) >= leases.QUEUE_LENGTH_MAX:
        return {"status": "busy"}
    scope.leases = (*queue, leases.Lease(ticket, bool(shared), 0, now_ms + int(limit_s * 1000)))
    return renew(scope, ticket, lease_ms)


def renew(scope: CommandScope, ticket: str, lease_ms: int) -> Answer:
    """Extend a lease or a place in the queue, and remove the expired ones of others."""
    now_ms = context.entry().clock_ms
    queue = leases.without_expired(scope.leases, now_ms, ticket)
    scope.leases = leases.renewed(queue, ticket, now_ms + max(0, int(lease_ms)))
    answer: Answer = {"status": turn(scope.leases, ticket)}
    if blockers := leases.blockers(scope.leases, ticket):
        answer["wait_ms"] = max(lease.expires_ms for lease in blockers) - now_ms
        answer["behind"] = [lease.ticket for lease in blockers[-_NAMED_BLOCKERS_MAX:]]
    return answer


def turn(queue: leases.Queue, ticket: str) -> str:
    blockers = leases.blockers(queue, ticket)
    return "lost" if blockers is None else "waiting" if blockers else "granted"


def commit(
    scope: CommandScope,
    ticket: str,
    writes: Sequence[Statement],
    time_ms: int,
    foreign_keys: bool | None,
) -> Answer:
    """Run the writes of a transaction that still has the lease, and name the next holder."""
    if leases.holder(scope.leases) != ticket:
        return {"status": "lost"}
    _take_turn(scope, ticket, foreign_keys)
    connection = scope.connection
    _repeat(scope.store.writer, connection, ticket, time_ms, writes, 0)
    return {"status": "done", "next": leases.holder(scope.leases)}


def autocommit(
    scope: CommandScope,
    ticket: str | None,
    statement: Statement,
    foreign_keys: bool | None,
    types: bool,
) -> Answer:
    """Run one statement, unless another transaction has the lease."""
    if ticket is None or leases.holder(scope.leases) != ticket:
        if foreign_keys not in (None, scope.store.writer.settings.foreign_keys):
            return {"status": "exclusive"}
        scope.leases = leases.without_expired(scope.leases, context.entry().clock_ms, ticket)
        if leases.holder(scope.leases) not in (None, ticket):
            return {"status": "busy"}
    _take_turn(scope, ticket, foreign_keys)
    if is_vacuum(statement[0]):
        vacuum(scope)
        statement = "", (), False
    try:
        return {"status": "done", **_run(scope.session, scope.connection, statement, types)}
    except sqlite3.IntegrityError as error:
        # An exception undoes all rows, as executemany promises. OR FAIL must keep earlier rows.
        is_many = statement[2]
        if is_many or scope.session.failure is not None or context.release() < (0, 4):
            raise
        return {"status": "done", **_described(error)}


def vacuum(scope: CommandScope) -> None:
    scope.connection.execute("SELECT 1")  # begins the command's savepoint
    scope.store.batches.request_vacuum()


def _take_turn(scope: CommandScope, ticket: str | None, foreign_keys: bool | None) -> None:
    scope.leases, scope.has_turn = leases.without(scope.leases, ticket), True
    scope.foreign_keys = None if foreign_keys is None else bool(foreign_keys)


# -- Queries -----------------------------------------------------------------------------------


def read_once(scope: Scope, statement: Statement, types: bool) -> Answer:
    """Run a read that is a transaction of its own."""
    return {"status": "done", **_run(scope.session, scope.connection, statement, types)}


def read(
    store: Store,
    snapshot: str | None,
    earlier: Sequence[Sequence[Any]],
    statement: Statement | None,
    types: bool,
) -> Answer:
    """Run a read in the snapshot of a transaction.

    Args:
        snapshot: its name, or None for a new one.
        earlier: statements with the digests of their results, which a new snapshot must repeat.
        statement: None only verifies the earlier ones.
    """
    opened = store.open_reads.take(snapshot)
    if opened is None:
        if snapshot is not None:
            return {"status": "unknown"}
        writes = store.batches.writes
        opened = OpenRead(store.begin_read(), writes, time.monotonic())
    reader, connection, is_kept = opened.reader, Connection(opened.reader), False
    try:
        for each, digest in earlier:
            reader.restart_timeout()
            if not _has_same_result(reader, connection, each, digest):
                return {"status": "changed"}
        if statement is None:
            return {"status": "done"}
        reader.restart_timeout()
        result = _try(reader, connection, statement, types)
        connection.close()
        is_kept = True
        name = store.keep_read(opened, snapshot)
        return {"status": "done", "snapshot": name, "digest": _digest(result), **result}
    finally:
        if not is_kept:
            connection.close()
            store.end_read(reader)


def end_read(store: Store, snapshot: str | None) -> bool:
    """Close a snapshot; return whether the database is certainly unchanged since it began."""
    opened = store.open_reads.take(snapshot)
    if opened is None:
        return False
    store.end_read(opened.reader)
    return opened.writes == store.batches.writes


def execute(
    store: Store,
    ticket: str,
    snapshot: str | None,
    offset: int,
    writes: Sequence[Statement],
    statement: Statement,
    is_write: bool,
    time_ms: int | None,
    foreign_keys: bool | None,
    types: bool,
) -> Answer:
    """Run a statement of the transaction that has the lease, without committing it.

    Args:
        snapshot: the one from which the transaction has read before it had the lease.
        offset: the number of its writes that this member is believed to have.
        writes: the writes after those.
        time_ms: the transaction's time; None at its first statement.
    """
    batches = store.batches
    with store.in_use(), batches.for_transaction() as writer:
        if leases.holder(batches.leases) != ticket:
            return {"status": "lost"}
        if snapshot is not None and not end_read(store, snapshot):
            return {"status": "stale"}
        if batches.open_transaction != (ticket, offset):
            if offset:
                return {"status": "unknown"}
            batches.begin_transaction(ticket, foreign_keys)
        time_ms = round(context.time() * 1000) if time_ms is None else time_ms
        connection, count = Connection(writer), offset + len(writes)
        writer.is_abandoned = lambda: leases.holder(batches.leases) != ticket
        try:
            _repeat(writer, connection, ticket, time_ms, writes, offset)
            writer.fix_context(time_ms, f"{ticket} {count}" if is_write else None)
            result = _try(writer, connection, statement, types)
        except (StorageError, UncertainError) as error:
            if writer.must_yield:
                batches.open_transaction = "", 0
                return {"status": "unknown"}
            if isinstance(error, StorageError):
                store.note_failure(error)
                raise
            raise error.__cause__ or error from None
        finally:
            writer.is_abandoned = None
            connection.close()
        batches.open_transaction = ticket, count + bool(is_write)
        return {"status": "done", "time_ms": time_ms, **result}


# -- Statements --------------------------------------------------------------------------------


def _repeat(
    writer: Writer,
    connection: Connection,
    ticket: str,
    time_ms: int,
    writes: Sequence[Statement],
    offset: int,
) -> None:
    """Run writes again. One that has failed is included, because it may have changed rows."""
    for number, write in enumerate(writes, offset):
        has_failed = write[3]
        writer.fix_context(time_ms, f"{ticket} {number}")
        try:
            _begin(connection, write).fetchall()
        except sqlite3.Error:
            if not has_failed or writer.failure is not None:
                raise
        else:
            if has_failed:
                raise sqlite3.OperationalError(
                    f"statement {number + 1} of the transaction had failed, and has succeeded when "
                    "it was repeated: a function is not deterministic, or the members differ"
                )


def _begin(connection: Connection, statement: Statement) -> Cursor:
    sql, parameters, many = statement[:3]
    if many:
        return connection.executemany(sql, map(bound, in_order(parameters, "parameters")))
    return connection.execute(sql, bound(parameters))


def _run(session: Session, connection: Connection, statement: Statement, types: bool) -> Answer:
    cursor = _begin(connection, statement)
    result = {"rows": cursor.fetchall(), "rowcount": cursor.rowcount, "lastrowid": cursor.lastrowid}
    if cursor.description is not None:
        result["columns"] = [column[0] for column in cursor.description]
        if types and result["rows"]:
            result["types"] = session.declared_types(statement[0])
    return result


def _try(session: Session, connection: Connection, statement: Statement, types: bool) -> Answer:
    """Return the result, or the error if the transaction can continue after it."""
    try:
        return _run(session, connection, statement, types)
    except sqlite3.Error as error:
        if session.failure is not None:
            raise
        return _described(error)


def _described(error: sqlite3.Error) -> Answer:
    codes = {name: value for name, value in vars(error).items() if name.startswith("sqlite_")}
    return {"error": [type(error).__name__, str(error), codes]}


def _has_same_result(
    session: Session, connection: Connection, statement: Statement, digest: str
) -> bool:
    if parts.is_position(digest):
        return parts.reaches(session, statement, digest)
    return _digest(_try(session, connection, statement, False)) == digest


def _digest(result: Answer) -> str:
    seen = result.get("error") or (result.get("columns"), result["rows"])
    return hashlib.sha256(marshal.dumps(seen, 2)).hexdigest()[:32]
