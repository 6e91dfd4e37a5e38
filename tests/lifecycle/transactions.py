"""Transactions of the SQL driver, which stay open while other steps of a history run.

Each counts the rows of a table and inserts a row with that number, so a lost update repeats one.
"""

from __future__ import annotations

import secrets
import weakref
from dataclasses import dataclass
from typing import Any

from consensus import proxy
from consensus.testing.lifecycle.calls import target_of
from consensus.testing.lifecycle.history import Violation
from consensus.testing.lifecycle.records import CallOutcome, Records
from consensus.testing.lifecycle.registry import Choices, Work, invariant, operation
from consensus.testing.lifecycle.replay import ModelReplay
from consensus.testing.lifecycle.run import Run, Skip
from statemachines import Database
from statemachines.sqlite import dbapi

MACHINE = "Database"
CREATE = "CREATE TABLE IF NOT EXISTS ledger (number, name, dice DEFAULT (random()), at)"
INSERT = "INSERT INTO ledger (number, name, at) VALUES (?, ?, CURRENT_TIMESTAMP) RETURNING *"
RETRIED = (dbapi.SerializationFailure, dbapi.LockTimeout, dbapi.Unavailable)


@dataclass
class Transaction:
    records: Records
    connection: dbapi.Connection
    name: str
    number: int = 0
    row: tuple[Any, ...] | None = None
    is_busy: bool = False
    has_ended: bool = False
    outcome: CallOutcome = CallOutcome.DROPPED

    def read(self) -> None:
        try:
            (self.number,) = self.connection.execute("SELECT count(*) FROM ledger").fetchone()
        except dbapi.OperationalError as error:
            if "no such table" not in str(error):
                raise

    def write(self) -> None:
        self.connection.executescript(f"{CREATE}; SAVEPOINT s; DELETE FROM ledger; ROLLBACK TO s")
        self.row = self.connection.execute(INSERT, [self.number, self.name]).fetchone()

    def commit(self) -> None:
        self.has_ended = True
        try:
            self.connection.commit()
        except dbapi.CommitUnknown:
            self.outcome = CallOutcome.UNKNOWN
        else:
            self.outcome = CallOutcome.ACKNOWLEDGED


_BEGUN: weakref.WeakKeyDictionary[Run, list[Transaction]] = weakref.WeakKeyDictionary()


def transactions_of(run: Run) -> list[Transaction]:
    """Return the transactions since the last restore."""
    return [each for each in _BEGUN.get(run, ()) if each.records is run.records]


def _work(transaction: Transaction, *parts: Work) -> Work:
    transaction.is_busy = True

    def work() -> None:
        try:
            for part in parts:
                part()
        except RETRIED:
            transaction.has_ended = True
            transaction.connection.rollback()
        finally:
            transaction.is_busy = False

    return work


@operation(5, member=Choices.member, immediate=[False, True], writes=[False, True])
def begin_transaction(
    run: Run, member: int = 0, immediate: bool = False, writes: bool = False
) -> Work:
    """Read, and perhaps write. A transaction that no later step ends is that of a dead client."""
    if MACHINE not in run.subjects:
        raise Skip
    client = run.group.client(*target_of(run, MACHINE, run.member(member)).endpoints)
    connection = dbapi.connect(
        proxy(client, Database),
        isolation_level="IMMEDIATE" if immediate else "DEFERRED",
        timeout=0.1,
        lease_s=1,
    )
    transaction = Transaction(run.records, connection, secrets.token_hex(8))
    _BEGUN.setdefault(run, []).append(transaction)
    return _work(transaction, transaction.read, *([transaction.write] if writes else []))


@operation(10, place=range(2))
def commit_transaction(run: Run, place: int = 0) -> Work:
    """Write, if the transaction has not written yet, and commit."""
    if not (idle := [it for it in transactions_of(run) if not (it.is_busy or it.has_ended)]):
        raise Skip
    transaction = idle[place % len(idle)]
    return _work(transaction, *([] if transaction.row else [transaction.write]), transaction.commit)


@invariant
def transactions_are_serializable_and_applied_once(run: Run, replay: ModelReplay) -> None:
    if not (transactions := transactions_of(run)):
        return
    database = replay.models[MACHINE].machine
    exists = database.query("SELECT 1 FROM sqlite_master WHERE name = 'ledger'")
    rows = database.query("SELECT * FROM ledger ORDER BY rowid") if exists else []
    if [row[0] for row in rows] != list(range(len(rows))):
        raise Violation(1, "lost update", f"the transactions have inserted {rows}")
    for each in transactions:
        found = [row for row in rows if row[1] == each.name]
        possible = {CallOutcome.DROPPED: [[]], CallOutcome.ACKNOWLEDGED: [[each.row]]}
        if found not in possible.get(each.outcome, [[], [each.row]]):
            details = f"{each.row} was {each.outcome.value}, and the table has {found}"
            raise Violation(1, "wrong transaction", details)
