"""Histories with errors of single hosts, slow queries and links, and absent members."""

from __future__ import annotations

import itertools
from unittest.mock import patch

import pytest

from consensus import Replica, SnapshotFailed, context
from consensus.deployment.versions.activation import Activation
from consensus.engines.native.driver import Driver
from consensus.machines.commands import runner
from consensus.machines.outcomes.exceptions import Origin
from consensus.problems import Code
from consensus.services.failures.repeated_skips import RepeatedSkips
from consensus.testing.lifecycle import History, Lifecycle, Result, Setup, Step, calls, faults
from consensus.testing.lifecycle.registry import operation
from consensus.testing.lifecycle.run import Run
from tests.lifecycle.hosts import Hosts, break_hosts
from tests.lifecycle.machines import subjects
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

SUBJECTS = {subject.name: subject for subject in subjects()}
SETTLE = Step("settle")
TRANSFER = Step(
    "command", machine="Vault", method="transfer", arguments={"amount": 1}, timeout_s=30
)
ADD = Step("command", machine="Articles", method="add", arguments={}, timeout_s=30)
ORDER = Step(
    "command", machine="Vault", method="order", arguments={"key": 0, "after": 1}, timeout_s=30
)
ARCHIVE = Step("command", machine="Archive", method="add", arguments={}, timeout_s=30)
PLACES = {
    "command": ("Vault", [], [TRANSFER, TRANSFER]),
    "timer": ("Vault", [ORDER], [Step("advance_clock", seconds=2), TRANSFER]),
    "migration": ("Archive", [ARCHIVE], [Step("upgrade_group"), ARCHIVE]),
    "SQL function": ("Articles", [], [ADD, ADD]),
}
"""For each place of an error: a machine, and the steps before and after its hosts break."""


def run(machine: str, *steps: Step, earlier: bool = False) -> Result:
    history = History(Setup(earlier=earlier), [each for step in steps for each in (step, SETTLE)])
    return Lifecycle(SUBJECTS[machine]).replay(history)


@pytest.mark.parametrize(
    ("members", "error"), [((1,), "file"), ((0, 2), "zone"), ("all", "file"), ("all", "zone")]
)
@pytest.mark.parametrize("place", PLACES)
def test_the_model_follows_the_vote(
    place: str, members: tuple[int, ...] | str, error: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def end_after_the_error(hosts: Hosts) -> None:
        hosts.has_raised.wait(30)  # no step waits for a timer or a migration
        monkeypatch.setattr(Hosts, "end", end)
        hosts.run.settle()
        end(hosts)

    end = Hosts.end
    monkeypatch.setattr(Hosts, "end", end_after_the_error)
    machine, before, after = PLACES[place]
    fault = Step("break_hosts", members=members, place=place, error=error)
    result = run(machine, *before, fault, *after, earlier=place == "migration")
    assert result.violation is None, f"{result.violation}\n{result.history}"
    assert result.counts[f"error {error} in a {place}"]


def test_an_error_without_a_vote_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(runner, "origin_of", lambda *arguments: Origin.COMMAND)
    violation = run("Vault", Step("break_hosts", members=(1,)), TRANSFER).violation
    assert violation and violation.kind in ("wrong answer", "wrong state")


def test_an_absent_member_is_started_for_a_vote_after_a_refused_rebuild() -> None:
    steps = [TRANSFER, SETTLE, Step("add_absent"), SETTLE, Step("rebuild")]
    steps += [Step("break_hosts", members="all"), TRANSFER]
    result = Lifecycle(SUBJECTS["Vault"]).replay(History(Setup(size=1, founders=1), steps))
    assert result.violation is None, f"{result.violation}\n{result.history}"
    assert result.counts["error memory in a command"] == 1


def test_a_voter_keeps_its_effect_against_two_learners() -> None:
    learner = [Step("add_absent"), SETTLE, Step("start_absent"), SETTLE]
    steps = [TRANSFER, SETTLE, *learner, *learner, TRANSFER, SETTLE]
    steps += [Step("break_hosts", members=(0,), step=0), Step("break_hosts", members=(1, 2))]
    history = History(Setup(size=1, founders=1), [*steps, TRANSFER, SETTLE])
    result = Lifecycle(SUBJECTS["Vault"]).replay(history)
    assert result.violation is None, f"{result.violation}\n{result.history}"
    assert result.counts["error memory in a command"]
    assert not result.counts["outcome no voter has the state"]


def test_the_voters_are_restarted_if_only_a_ready_learner_has_applied_a_command() -> None:
    steps = [TRANSFER, SETTLE, Step("add_absent"), SETTLE, Step("start_absent"), SETTLE]
    steps += [Step("break_hosts", members=(0, 1, 2)), TRANSFER, SETTLE]
    result = Lifecycle(SUBJECTS["Vault"]).replay(History(Setup(), steps))
    assert result.violation is None, f"{result.violation}\n{result.history}"
    assert result.counts["outcome no voter has the state"]


def test_a_timer_that_has_run_during_a_restore_can_be_skipped(monkeypatch) -> None:
    def adopt_after_the_timer(run: Run) -> None:
        if run.records.first_index:
            vault = run.group.proxy(SUBJECTS["Vault"].machine, member="a")
            wait_until_sync(vault.read_marks, 60)
        adopt(run)

    adopt = Run._adopt_founders
    monkeypatch.setattr(Run, "_adopt_founders", adopt_after_the_timer)
    fault = Step("break_hosts", place="timer")
    steps = [ORDER, Step("backup"), Step("break_hosts", times=0), Step("advance_clock", seconds=2)]
    steps += [
        Step("restore", size=1),
        Step("query", machine="Vault", method="read_marks", arguments={}),
    ]
    steps += [fault, Step("lose_power")]
    history = History(Setup(size=1, founders=1), [it for step in steps for it in (step, SETTLE)])
    result = Lifecycle(SUBJECTS["Vault"]).replay(history)
    assert result.violation is None, f"{result.violation}\n{result.history}"
    assert result.counts["outcome applied and then skipped"]


@operation(0)
def fail_in_replay(run: Run) -> None:
    """Only a applies a command. It crashes before b has its state, and fails in the replay."""

    def needs_state(name: str) -> bool:
        return "needs the state" in str(run.group.replicas[name].status().problems)

    # If b were behind, it would fail at an earlier command than a.
    a, b = (run.group.replicas[name] for name in "ab")
    wait_until_sync(lambda: b.status().applied_index == a.status().applied_index, 60)
    with patch.object(Driver, "_send_state"):
        break_hosts(run, members=(1,))
        calls.command(run, "Vault", "transfer", {"amount": 1}, timeout_s=30)()
        wait_until_sync(lambda: needs_state("b"), 60)
        run.group.stop("a", crash=True)
        break_hosts(run, members=(0,))
        run.start(run.members["a"])
        wait_until_sync(lambda: needs_state("a"), 60)


def test_paused_members_are_restarted_if_the_third_voter_needs_a_snapshot() -> None:
    steps = [Step("stop", member=2, stay_down=True), *[TRANSFER] * 12]
    steps += [Step("snapshot", member=0), Step("snapshot", member=1), Step("fail_in_replay")]
    result = Lifecycle(SUBJECTS["Vault"]).replay(History(Setup(snapshot_entries=5), steps))
    assert result.violation is None, f"{result.violation}\n{result.history}"
    assert result.counts["outcome no voter has the state"]


@operation(0)
def lose_disk_beside_a_paused_leader(run: Run) -> None:
    """Let a and b pause while c is down, and take the follower's disk."""
    a, b = (run.group.replicas[name] for name in "ab")
    break_hosts(run, members=(0, 1))
    calls.command(run, "Articles", "add", {}, timeout_s=1)()
    wait_until_sync(lambda: a.status().paused_index and b.status().paused_index, 60)
    faults.lose_disk(run, 1 if a.status().engine.leader == "a" else 0)


def test_a_paused_leader_is_recovered_if_its_only_follower_needs_a_snapshot() -> None:
    steps = [Step("stop", member=2, stay_down=True), *[ADD] * 12]
    steps += [Step("snapshot", member=0), Step("snapshot", member=1)]
    steps += [Step("lose_disk_beside_a_paused_leader"), SETTLE, ADD, Step("crash"), ADD]
    result = Lifecycle(SUBJECTS["Articles"]).replay(History(Setup(snapshot_entries=3), steps))
    assert result.violation is None, f"{result.violation}\n{result.history}"
    assert result.counts["outcome recovered for a skip"]


@operation(0)
def skip_on_both_members(run: Run) -> None:
    """Skip a command on a, and after a further command on b, which has no state yet."""
    a, b = (run.group.replicas[name] for name in "ab")

    def transfer(timeout_s: float) -> None:
        calls.command(run, "Vault", "transfer", {"amount": 1}, timeout_s=timeout_s)()

    def is_decided() -> bool:
        return all(each.code is not Code.SKIP_PENDING for each in b.status().problems)

    with patch.object(Driver, "_send_state"):
        while not run.extensions["hosts"].has_raised.is_set():
            transfer(1)
        wait_until_sync(lambda: a.status().paused_index and b.status().paused_index, 60)
        run.skip(a, index := a.status().paused_index)
        wait_until_sync(lambda: "needs the state" in str(b.status().problems), 60)
        transfer(30)
        run.skip(b, index)
        wait_until_sync(is_decided, 60)


@pytest.mark.parametrize("verdict", ["correct", "skip replaced", "state lost"])
def test_only_a_lost_state_excuses_a_replaced_skip(
    verdict: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("consensus.testing.lifecycle.run.TIMEOUT_S", 30)
    if verdict != "correct":
        monkeypatch.setattr(RepeatedSkips, "_has_chosen_state", lambda *_: False)
    if verdict == "state lost":
        monkeypatch.setattr(Run, "_can_supply_state", lambda *_: False)
    steps = [TRANSFER, SETTLE, Step("stop", member=2, stay_down=True)]
    steps += [Step("break_hosts", members=(0, 1), step=None), Step("skip_on_both_members")]
    result = Lifecycle(SUBJECTS["Vault"]).replay(History(Setup(), [*steps, SETTLE, TRANSFER]))
    expected = verdict if verdict == "skip replaced" else None
    assert (result.violation and result.violation.kind) == expected, result.violation
    assert result.counts["outcome applied and then skipped"] == (verdict == "state lost")


@operation(0)
def skip_the_later_command_first(run: Run) -> None:
    """One command fails on b, and the next on a. Each member then skips its own command."""
    a, b = (run.group.replicas[name] for name in "ab")

    def fail_on(member: int, replica: Replica) -> int:
        break_hosts(run, members=(member,))
        calls.command(run, "Vault", "transfer", {"amount": 1}, timeout_s=2)()
        wait_until_sync(lambda: replica.status().paused_index, 60)
        return replica.status().paused_index

    a.transfer_leadership("a")
    with patch.object(Driver, "_send_state"):
        first, second = fail_on(1, b), fail_on(0, a)
        run.skip(a, second)
        wait_until_sync(lambda: not a.status().paused_index, 60)
        run.skip(b, first)
        wait_until_sync(lambda: b.status().paused_index == second, 60)
        wait_until_sync(lambda: a.status().paused_index > second, 60)


def test_a_skip_is_repeated_if_its_state_includes_a_command_that_was_skipped_later() -> None:
    steps = [TRANSFER, SETTLE, Step("stop", member=2, stay_down=True)]
    steps += [Step("skip_the_later_command_first"), SETTLE, TRANSFER]
    result = Lifecycle(SUBJECTS["Vault"]).replay(History(Setup(), steps))
    assert result.violation is None, f"{result.violation}\n{result.history}"
    assert result.counts["outcome no voter has the state"]


@operation(0)
def skip_before_two_failures(run: Run) -> None:
    """A command fails on b, and the next two on a. Then b skips the first, which a has applied."""
    a, b = (run.group.replicas[name] for name in "ab")
    a.transfer_leadership("a")
    with patch.object(Driver, "_send_state"):
        for member in 1, 0, 0:
            break_hosts(run, members=(member,))
            calls.command(run, "Vault", "transfer", {"amount": 1}, timeout_s=30)()
            wait_until_sync(lambda: "needs the state" in str(b.status().problems), 60)
        run.skip(b, first := b.status().paused_index)
        wait_until_sync(lambda: b.status().paused_index > first and a.status().paused_index, 60)


def test_a_group_recovers_after_both_members_have_skipped_their_own_index() -> None:
    steps = [TRANSFER, SETTLE, Step("skip_before_two_failures"), SETTLE, TRANSFER]
    result = Lifecycle(SUBJECTS["Vault"]).replay(History(Setup(size=2, founders=2), steps))
    assert result.violation is None, f"{result.violation}\n{result.history}"
    assert result.counts["outcome no voter has the state"] > 2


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
