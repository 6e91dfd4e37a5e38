"""Runs the statements of a transaction, alike in its queries and in its commit."""

from __future__ import annotations

import hashlib
import marshal
import sqlite3
from collections.abc import Iterable
from typing import Any

from statemachines.sqlite.parameters import bound, in_order
from statemachines.sqlite.protocol import Answer, Failure, Statement
from statemachines.sqlite.store.connection import Connection, Cursor
from statemachines.sqlite.store.session import StoreSession
from statemachines.sqlite.store.writer import Writer


def run(session: StoreSession, connection: Connection, statement: Statement, types: bool) -> Answer:
    """Return the result of a statement, with the declared types of its columns if ``types``."""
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
        return Answer(error=Failure.of(error))


def repeat(
    writer: Writer,
    connection: Connection,
    ticket: str,
    time_ms: int,
    writes: Iterable[Statement],
    offset: int,
) -> None:
    """Run the writes after the first ``offset`` again. Each must fail or succeed as before."""
    for number, write in enumerate(writes, offset):
        writer.fix_context(time_ms, f"{ticket} {number}")
        try:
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
