"""The member's side of reading a result in parts.

The statement stays open on its connection between two parts, so all parts come from one snapshot
and the member holds one part at a time. Any other use of the connection closes the statement.

A *position* is a digest of all rows up to the end of a part, a slash, and the number of parts.
Where a part ends depends only on its rows, so a client that has lost its snapshot can run the
statement again and compare positions. A client names the position that it has reached; a request
that is repeated, or that reaches another member, is therefore answered with ``unknown``.
"""

from __future__ import annotations

import hashlib
import marshal
import sqlite3
import time
from collections.abc import Sequence
from typing import Any, Final

from consensus.errors import StorageError, UncertainError
from statemachines.sqlite import leases
from statemachines.sqlite.connection import VALUE_BYTES, bound
from statemachines.sqlite.readers import OpenRead
from statemachines.sqlite.session import ROW_BYTES_MAX, Session
from statemachines.sqlite.store import Store

PART_BYTES: Final = 1024 * 1024
"""A part ends with the row that passes this size. Values count as for ``result_bytes_max``."""


def from_snapshot(
    store: Store, snapshot: str | None, statement: Sequence[Any], position: str, types: bool
) -> dict[str, Any]:
    """Return the part after a position, or the first part for "". None begins a new snapshot."""
    opened = store.open_reads.take(snapshot)
    if opened is None:
        if snapshot is not None:
            return {"status": "unknown"}
        writes = store.batches.writes
        opened = OpenRead(store.begin_read(), writes, time.monotonic())
    try:
        part = _part(opened.reader, statement, position, types)
    except BaseException:
        store.end_read(opened.reader)
        raise
    name = store.keep_read(opened._replace(began_s=time.monotonic()), snapshot)
    return {**part, "snapshot": name}


def from_transaction(
    store: Store, ticket: str, count: int, statement: Sequence[Any], position: str, types: bool
) -> dict[str, Any]:
    """Like ``from_snapshot``, in the transaction that has the lease and has run some writes."""
    batches = store.batches
    with store.in_use(), batches.for_transaction() as writer:
        if leases.holder(batches.leases) != ticket or batches.open_transaction != (ticket, count):
            return {"status": "unknown"}
        try:
            return _part(writer, statement, position, types)
        except (StorageError, UncertainError) as error:
            if not writer.must_yield:
                store.note_failure(error)
                raise
            batches.open_transaction = "", 0
            return {"status": "unknown"}


def is_position(digest: str) -> bool:
    """Tell a position from the digest of a result that has arrived at once."""
    return "/" in digest


def reaches(session: Session, statement: Sequence[Any], position: str) -> bool:
    """Return whether a statement still has the rows up to a position."""
    reached = ""
    for _ in range(number_of(position)):
        part = _part(session, statement, reached, False)
        reached = part.get("position", "")
        if not part.get("has_more"):
            break
    return reached == position


def number_of(position: str) -> int:
    """Return the number of parts up to a position."""
    return int(position.partition("/")[2] or 0)


def _part(session: Session, statement: Sequence[Any], position: str, types: bool) -> dict[str, Any]:
    session.restart_timeout()
    unfinished, session.unfinished = session.unfinished, None
    if unfinished is not None and unfinished[1] != position:
        unfinished[0].close()
        unfinished = None
    if position and unfinished is None:
        return {"status": "unknown"}
    part: dict[str, Any] = {"status": "done"}
    try:
        if unfinished is None:
            sql = session.take_settings(statement[0])
            part["types"] = session.declared_types(sql) if types else None
            cursor = session.execute(sql, bound(statement[1]), False)
            part["columns"] = [column[0] for column in cursor.description or ()]
        else:
            cursor = unfinished[0]
        rows, has_more = _read(cursor)
    except (sqlite3.Error, MemoryError) as error:
        explained = session.explain(error)
        if session.failure is not None:
            raise explained from explained.__cause__
        codes = {key: value for key, value in vars(explained).items() if key.startswith("sqlite_")}
        return {"status": "done", "error": [type(explained).__name__, str(explained), codes]}
    digest = hashlib.sha256(marshal.dumps((position, rows, has_more), 2)).hexdigest()[:32]
    position = f"{digest}/{number_of(position) + 1}"
    session.unfinished = (cursor, position) if has_more else None
    return {**part, "rows": rows, "has_more": has_more, "position": position}


def _read(cursor: sqlite3.Cursor) -> tuple[list[Any], bool]:
    """Return the rows of a part, and whether more rows may follow."""
    rows, size = [], 0
    try:
        for row in cursor:
            before = size
            for value in row:
                size += VALUE_BYTES + (len(value) if type(value) in (str, bytes) else 0)
            if size - before > ROW_BYTES_MAX + VALUE_BYTES * len(row):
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
