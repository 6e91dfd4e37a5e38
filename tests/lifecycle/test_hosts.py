"""Histories with errors of single hosts, slow queries and links, and absent members."""

from __future__ import annotations

import itertools

import pytest

from consensus import Replica, SnapshotFailed, context
from consensus.group.versions.activation import Activation
from consensus.machines import commands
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
    monkeypatch.setattr(commands, "origin_of", lambda *arguments: Origin.COMMAND)
    violation = run("Vault", Step("break_hosts", members=(1,)), TRANSFER).violation
    assert violation and violation.kind in ("wrong answer", "wrong state")


def test_an_absent_member_is_started_for_a_vote_after_a_refused_rebuild() -> None:
    steps = [TRANSFER, SETTLE, Step("add_absent"), SETTLE, Step("rebuild")]
    steps += [Step("break_hosts", members="all"), TRANSFER]
    result = Lifecycle(SUBJECTS["Vault"]).replay(History(Setup(size=1, founders=1), steps))
    assert result.violation is None, f"{result.violation}\n{result.history}"
    assert result.counts["error memory in a command"] == 1


def begin(every: int) -> Step:
    arguments = {"key": 0, "every": every}
    return Step("command", machine="Metronome", method="begin", arguments=arguments, timeout_s=30)


def test_a_replaced_periodic_timer_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    steps = begin(3), begin(1), Step("advance_clock"), Step("crash"), Step("advance_clock")
    assert run("Metronome", *steps).violation is None
    monkeypatch.setattr(context, "schedule_unless_pending", context.schedule)
    violation = run("Metronome", *steps).violation
    assert violation and violation.kind == "timer runs early or again"


def test_the_model_follows_a_late_activation(monkeypatch: pytest.MonkeyPatch) -> None:
    def after_the_first_command(activation: Activation) -> bytes:
        return header(activation) if next(proposals) else b""

    header, proposals = Activation.header, itertools.count()
    monkeypatch.setattr(Activation, "header", after_the_first_command)
    result = run("Metronome", begin(1), begin(2))
    assert result.violation is None, f"{result.violation}\n{result.history}"
    assert result.counts["success Metronome.begin"] == 1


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
