"""The member's side of reading a result in parts.

The statement stays open on its connection between two parts, so all parts come from one snapshot
and the member holds one part at a time. Any other use of the connection closes the statement.

A *position* is a digest of all rows up to the end of a part, a slash, and the number of parts.
Where a part ends depends only on its rows, so a client that has lost its snapshot can run the
statement again and compare positions. A client names the position that it has reached; a request
that is repeated, or that reaches another member, is therefore answered with ``UNKNOWN``.
"""

from __future__ import annotations

import sqlite3
from typing import Any, Final

from statemachines.sqlite.parameters import bound
from statemachines.sqlite.protocol import (
    ROW_BYTES_MAX,
    Answer,
    Failure,
    Statement,
    Status,
    part_count,
)
from statemachines.sqlite.store.connection import VALUE_BYTES
from statemachines.sqlite.store.session import StoreSession, Unfinished
from statemachines.sqlite.transactions.statements import digest_of

PART_BYTES: Final = 1024 * 1024
"""A part ends with the row that passes this size. Values count as for ``result_bytes_max``."""


def next_part(session: StoreSession, statement: Statement, position: str, types: bool) -> Answer:
    """Return the part after a position, or the first part for ""."""
    session.restart_timeout()
    unfinished, session.unfinished = session.unfinished, None
    if unfinished is not None and unfinished.position != position:
        unfinished.cursor.close()
        unfinished = None
    if position and unfinished is None:
        return Answer(status=Status.UNKNOWN)
    part = Answer()
    try:
        if unfinished is None:
            session.set_counters(statement.counters, statement.sql)
            sql = session.take_settings(statement.sql)
            part.types = session.declared_types(sql) if types else None
            cursor = session.execute(sql, bound(statement.parameters), False)
            part.columns = [column[0] for column in cursor.description or ()]
        else:
            cursor = unfinished.cursor
        part.rows, part.has_more = _read(cursor)
    except (sqlite3.Error, MemoryError) as error:
        explained = session.explain(error)
        if session.failure is not None:
            raise explained from explained.__cause__
        return Answer(error=Failure.of(explained))
    session.check_collations()
    part.position = f"{digest_of((position, part.rows, part.has_more))}/{part_count(position) + 1}"
    session.unfinished = Unfinished(cursor, part.position) if part.has_more else None
    return part


def reaches(session: StoreSession, statement: Statement, position: str) -> bool:
    """Return whether a statement still has the rows up to a position."""
    part = Answer()
    for _ in range(part_count(position)):
        if not (part := next_part(session, statement, part.position, False)).has_more:
            break
    return part.position == position


def _read(cursor: sqlite3.Cursor) -> tuple[list[Any], bool]:
    """Return the rows of a part, and whether more rows may follow."""
    rows, size = [], 0
    try:
        for row in cursor:
            length = 0
            for value in row:
                if type(value) is str or type(value) is bytes:
                    length += len(value)
            size += length + VALUE_BYTES * len(row)
            if length > ROW_BYTES_MAX:
                raise sqlite3.DataError(
                    f"a row of the result is larger than {ROW_BYTES_MAX} bytes: select its large "
                    "values one by one"
                )
            rows.append(row)
            if size >= PART_BYTES:
                return rows, True
    except BaseException:
        cursor.close()
        raise
    return rows, False
