"""Undoes a write whose rows cannot be returned.

SQLite makes all changes of a statement with RETURNING before it yields the first row. If reading
the rows then fails outside SQLite, as for a result that is too large, the statement raises, and so
it must have no effect. SQLite's own errors keep their effect, such as the earlier rows of OR FAIL.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager

from statemachines.sqlite.store.session import StoreSession
from statemachines.sqlite.syntax import words_of


def has_returning(sql: str) -> bool:
    return "returning" in sql.lower() and "returning" in words_of(sql)


@contextmanager
def undone_if_rows_fail(session: StoreSession) -> Iterator[None]:
    """Run one statement in a savepoint. After ``StoreSession.failure`` the whole call is undone."""
    _run(session, "SAVEPOINT")
    try:
        yield
    except Exception as error:
        if not hasattr(error, "sqlite_errorcode"):
            _run(session, "ROLLBACK TO")
        raise
    finally:
        _run(session, "RELEASE")


def _run(session: StoreSession, verb: str) -> None:
    if session.failure is None:
        try:
            session.run(f"{verb} _raftyard_rows")
        except sqlite3.Error as error:
            session.failure = session.explain(error)
            raise session.failure from session.failure.__cause__
