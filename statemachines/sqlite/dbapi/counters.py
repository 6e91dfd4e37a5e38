"""Keeps ``last_insert_rowid()``, ``changes()`` and ``total_changes()`` for one connection.

A member's connections to SQLite serve all clients. So the driver sends its counters with each
statement, the member sets them before the statement runs, and the answer to a write has the new
counters. Members do that once release 0.5 is active. Until then a statement can read only the
counters that its own transaction has set, and the driver refuses the others.
"""

from __future__ import annotations

import sqlite3

from statemachines.sqlite.dbapi.calls import Steps, read_once
from statemachines.sqlite.protocol import (
    COUNTERS_ATTRIBUTE,
    COUNTERS_PROBE,
    Answer,
    Counters,
    Statement,
)
from statemachines.sqlite.syntax import DML, counters_in, first_word, main_verb


class ConnectionCounters:
    """The counters after the last write of a connection that has received an answer."""

    def __init__(self, reads_locally: bool) -> None:
        self.current = Counters()
        self._reads_locally = reads_locally
        self._are_supported = False
        self._unknown: set[str] = set()
        """The counters that a write before the activation has changed. ``current`` has 0."""
        self._set_by_transaction: set[str] = set()

    def total_changes(self) -> int:
        if "total_changes" in self._unknown:
            raise _unknown("total_changes")
        return self.current.total_changes

    @property
    def are_known(self) -> bool:
        """Whether ``check`` accepts every statement."""
        return self._are_supported and not self._unknown

    def begin_transaction(self) -> None:
        self._set_by_transaction.clear()

    def check(self, sql: str, *, in_transaction: bool) -> Steps[None]:
        """Refuse a statement for which a member would use a wrong counter."""
        if self.are_known:
            return
        names = counters_in(sql)
        if not names or first_word(sql) in ("create", "alter"):
            return
        if not self._are_supported:
            probe = Statement(COUNTERS_PROBE, counters=self.current)
            answer = yield from read_once(probe, is_local=self._reads_locally)
            self._are_supported = answer.counters is not None
        wrong = names & self._unknown
        if not self._are_supported:
            wrong |= names & {"changes"}  # a member begins each transaction with 1
            if in_transaction:
                wrong -= self._set_by_transaction
        if wrong:
            raise _unknown(min(wrong))

    def note_write(self, sql: str, answer: Answer) -> None:
        """Take the counters from the answer to a write, which may have failed."""
        if answer.counters is not None:
            self.current = Counters(*answer.counters)
            self._are_supported = True
            if self.current.last_insert_rowid:
                self._unknown.discard("last_insert_rowid")
            if answer.rowcount >= 0:
                self._unknown.discard("changes")
        elif main_verb(sql) in DML:
            self.current = Counters()
            self._unknown.update(Counters._fields)
            self._set_by_transaction.add("changes")
            if answer.lastrowid != 0 and answer.error is None:  # None after executemany
                self._set_by_transaction.add("last_insert_rowid")

    def note_failure(self, sql: str, error: sqlite3.Error) -> None:
        """Take the counters from the exception of a write that was rolled back or has not run."""
        if (reported := vars(error).pop(COUNTERS_ATTRIBUTE, None)) is not None:
            self.current = Counters(*reported)
        elif main_verb(sql) in DML:
            self.current = self.current._replace(changes=0)


def _unknown(name: str) -> sqlite3.NotSupportedError:
    return sqlite3.NotSupportedError(
        f"{name}() does not know transactions from before the activation of release 0.5: use "
        "cursor.lastrowid or cursor.rowcount, or open a new connection after the activation"
    )
