"""Open SQL transactions meet the other operations of a history."""

from __future__ import annotations

import pytest

from consensus.testing.lifecycle import History, Lifecycle, Setup, Step
from consensus.testing.lifecycle.records import CallOutcome
from statemachines.sqlite.dbapi import transaction as client_side
from tests.lifecycle import transactions
from tests.lifecycle.machines import subjects

pytestmark = pytest.mark.slow

DATABASE = next(each for each in subjects() if each.name == transactions.MACHINE)
BEGIN, COMMIT = Step("begin_transaction"), Step("commit_transaction")


def test_open_transactions_continue_after_faults(monkeypatch: pytest.MonkeyPatch) -> None:
    outcomes, commit = [], transactions.Transaction.commit

    def record(transaction: transactions.Transaction) -> None:
        commit(transaction)
        outcomes.append(transaction.outcome)

    monkeypatch.setattr(transactions.Transaction, "commit", record)
    steps = []
    for operation in "snapshot", "advance_clock", "rebuild", "lose_power":
        steps += [Step("begin_transaction", writes=True), Step(operation), Step("settle"), COMMIT]
    result = Lifecycle(DATABASE).replay(History(Setup(), steps))
    assert result.violation is None, f"{result.violation}\n{result.history}"
    assert CallOutcome.ACKNOWLEDGED in outcomes


def test_a_driver_that_does_not_verify_its_reads_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    def forget_reads(transaction: client_side.Transaction, *arguments: object) -> object:
        transaction._reads = []
        return read_anew(transaction, *arguments)

    read_anew = client_side.Transaction._read_anew
    monkeypatch.setattr(client_side.Transaction, "_read_anew", forget_reads)
    steps = [step for each in (BEGIN, BEGIN, COMMIT, COMMIT) for step in (each, Step("settle"))]
    violation = Lifecycle(DATABASE).replay(History(Setup(), steps)).violation
    assert "lost update" in str(violation)
