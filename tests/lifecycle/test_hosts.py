"""Histories with errors of single hosts, slow queries and links, and absent members."""

from __future__ import annotations

import pytest

from consensus import Replica, SnapshotFailed
from consensus.machines import method_adapter
from consensus.machines.exceptions import Origin
from consensus.testing.lifecycle import History, Lifecycle, Result, Setup, Step
from consensus.testing.lifecycle.run import Run
from tests.lifecycle.machines import subjects

pytestmark = pytest.mark.slow

SUBJECTS = {subject.name: subject for subject in subjects()}
SETTLE = Step("settle")
TRANSFER = Step(
    "command", machine="Vault", method="transfer", arguments={"amount": 1}, timeout_s=30
)
ADD = Step("command", machine="Articles", method="add", arguments={}, timeout_s=30)


def run(machine: str, *steps: Step) -> Result:
    history = History(Setup(), [each for step in steps for each in (step, SETTLE)])
    return Lifecycle(SUBJECTS[machine]).replay(history)


@pytest.mark.parametrize("members", [(1,), "all"])
@pytest.mark.parametrize(("machine", "call"), [("Vault", TRANSFER), ("Articles", ADD)])
def test_the_model_follows_the_vote(machine: str, call: Step, members: object) -> None:
    result = run(machine, Step("break_hosts", members=members, error="file"), call, call)
    assert result.violation is None, f"{result.violation}\n{result.history}"
    assert any(key.startswith("error file") for key in result.counts)


def test_an_error_without_a_vote_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(method_adapter, "origin_of", lambda *arguments: Origin.COMMAND)
    violation = run("Vault", Step("break_hosts", members=(1,)), TRANSFER).violation
    assert violation and violation.kind in ("wrong answer", "wrong state")


def test_a_group_works_with_a_slow_link_and_a_slow_query() -> None:
    result = run("Reports", Step("slow_link", share=0.6), Step("slow_query", duration_s=0.1))
    assert result.violation is None, f"{result.violation}\n{result.history}"


def test_a_backup_that_an_absent_member_prevents_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*arguments: object) -> None:
        raise SnapshotFailed("planted")

    def impatient(run: Run, guarantee: int, kind: str, obstacle: object) -> None:
        run.patience_s = 0.1 if "backup" in kind else 60
        until(run, guarantee, kind, obstacle)

    assert run("Vault", TRANSFER, Step("add_absent")).violation is None
    until = Run.until
    monkeypatch.setattr(Run, "until", impatient)
    monkeypatch.setattr(Replica, "backup", refuse)
    violation = run("Vault", TRANSFER, Step("add_absent")).violation
    assert violation and violation.kind == "no backup beside an absent member"
