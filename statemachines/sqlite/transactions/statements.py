"""Runs the statements of a transaction, alike in its queries and in its commit."""

from __future__ import annotations

import hashlib
import marshal
import sqlite3
from collections.abc import Iterable, Sequence
from typing import Any

from consensus.runtime.behaviours import SQL_COUNTERS
from statemachines.sqlite.parameters import bound, in_order
from statemachines.sqlite.protocol import (
    COUNTERS_ATTRIBUTE,
    COUNTERS_PROBE,
    Answer,
    Counters,
    Failure,
    Statement,
)
from statemachines.sqlite.store.connection import Connection, Cursor
from statemachines.sqlite.store.rules import is_active
from statemachines.sqlite.store.session import StoreSession
from statemachines.sqlite.store.writer import Writer
from statemachines.sqlite.syntax import is_plain_dml


def run(session: StoreSession, connection: Connection, statement: Statement, types: bool) -> Answer:
    """Return the result of a statement, with the declared types of its columns if ``types``."""
    if isinstance(session, Writer):
        return _run_on_writer(session, connection, statement, types)
    session.set_counters(statement.counters, statement.sql)
    answer = _result(session, connection, statement, types)
    if statement.counters and statement.sql == COUNTERS_PROBE and is_active(SQL_COUNTERS):
        answer.counters = list(statement.counters)
    return answer


def _run_on_writer(
    writer: Writer, connection: Connection, statement: Statement, types: bool
) -> Answer:
    counters = statement.counters if is_active(SQL_COUNTERS) else None
    writer.set_counters(counters, statement.sql)
    if counters is None:
        return _result(writer, connection, statement, types)
    try:
        answer = _result(writer, connection, statement, types)
    except sqlite3.Error as error:
        _add_counters(writer, error, counters)
        raise
    after = writer.counters_after(counters, answer.lastrowid, answer.rowcount)
    if after.changes > 1 or (statement.is_many and answer.rowcount > len(statement.parameters)):
        writer.check_inserted_rows(statement.sql)
    answer.counters = list(after)
    return answer


def _add_counters(writer: Writer, error: sqlite3.Error, before: Counters) -> None:
    # Members can stop an endless statement at different rows.
    if writer.failure is None or isinstance(error, sqlite3.IntegrityError):
        setattr(error, COUNTERS_ATTRIBUTE, list(writer.counters_after(before)))


def failed(error: sqlite3.Error) -> Answer:
    """Return an exception of ``run`` as an answer."""
    counters = vars(error).pop(COUNTERS_ATTRIBUTE, None)
    answer = Answer(error=Failure.of(error))
    if counters is not None:
        answer.counters = counters
    return answer


def _result(
    session: StoreSession, connection: Connection, statement: Statement, types: bool
) -> Answer:
    cursor = _begin(connection, statement)
    answer = Answer(rows=cursor.fetchall(), rowcount=cursor.rowcount, lastrowid=cursor.lastrowid)
    if cursor.description is not None:
        answer.columns = [column[0] for column in cursor.description]
        if types and answer.rows:
            answer.types = session.declared_types(statement.sql)
    return answer


def attempt(
    session: StoreSession, connection: Connection, statement: Statement, types: bool
) -> Answer:
    """Like ``run``, but return an error after which the transaction can continue."""
    try:
        return run(session, connection, statement, types)
    except sqlite3.Error as error:
        if session.failure is not None:
            raise
        return failed(error)


def attempt_next(
    writer: Writer, connection: Connection, sql: str, counters: Sequence[int]
) -> tuple[Answer, bool]:
    """Like ``attempt``, for the next write of a script; also return whether it reads its counters.

    ``counters`` are those after the previous write, so SQLite's own counters already fit them. Any
    other write between the two would break that.
    """
    if not is_plain_dml(sql) or writer.counters_read_by_schema():
        answer = attempt(writer, connection, Statement(sql, counters=Counters(*counters)), False)
        return answer, bool(writer.counters_read_by(sql))
    try:
        cursor = writer.execute_plain(sql)
    except sqlite3.Error as error:
        if writer.failure is not None:
            raise
        _add_counters(writer, error, Counters(*counters))
        return failed(error), False
    return Answer(counters=[cursor.lastrowid or 0, cursor.rowcount, writer.total_changes()]), False


def repeat(
    writer: Writer,
    connection: Connection,
    ticket: str,
    time_ms: int,
    writes: Iterable[Statement],
    offset: int,
) -> None:
    """Run the writes after the first ``offset`` again. Each must fail or succeed as before.

    A write has counters only if its first run has used them, so release 0.5 is then active.
    """
    for number, write in enumerate(writes, offset):
        writer.fix_context(time_ms, f"{ticket} {number}")
        writer.set_counters(write.counters, write.sql)
        try:
            if write.parameters == [] and not write.is_many and is_plain_dml(write.sql):
                writer.execute_plain(write.sql)
            else:
                _begin(connection, write).fetchall()
        except sqlite3.Error:
            if not write.has_failed or writer.failure is not None:
                raise
        else:
            if write.has_failed:
                raise sqlite3.OperationalError(
                    f"statement {number + 1} of the transaction had failed, and has succeeded when "
                    "it was repeated: a function is not deterministic, or the members differ"
                )


def digest_of(seen: Any) -> str:
    """Return a digest of rows that is the same on all members, in all releases."""
    return hashlib.sha256(marshal.dumps(seen, 2)).hexdigest()[:32]


def _begin(connection: Connection, statement: Statement) -> Cursor:
    sql, parameters = statement.sql, statement.parameters
    if statement.is_many:
        return connection.executemany(sql, map(bound, in_order(parameters, "parameters")))
    return connection.execute(sql, bound(parameters))
