"""Errors of commands and timers appear in the report, the metrics and the log."""

from __future__ import annotations

import contextlib
import threading
import time

import pytest

from consensus import CommandFailed, MethodMachine, Node, Refused, Table, command, context
from consensus.backup.scrub import scrub_backup
from consensus.hosting.status.reporter import without_timer_keys
from consensus.machines.timers import pending
from consensus.problems import Code
from consensus.services.time import failing
from consensus.testing import ReplicaGroup
from statemachines.sqlite import SqliteMachine
from tests.waiting import wait_until_sync


class Reminders(MethodMachine):
    def __init__(self):
        self.addresses = Table()

    @command
    def plan(self, name: str, every: float | None = None) -> None:
        context.schedule(self.remind, name, after=0, every=every, key=name)

    @command
    def cancel(self, name: str) -> None:
        context.cancel(name)

    @command
    def register(self, name: str) -> None:
        self.addresses[name] = "here"

    @command
    def remind(self, name: str) -> str:
        if not name:
            raise Refused("no name")
        return self.addresses[name]


class StoredReminders(SqliteMachine):
    @command
    def plan(self, name: str) -> None:
        context.schedule(self.remind, after=0, key=name)

    @command
    def remind(self) -> None:
        self.db.execute("DELETE FROM absent")


@pytest.fixture
def group():
    with ReplicaGroup(Reminders, size=1) as running:
        yield running


def listed(group):
    return group.replicas["a"].report().failing_timers


@pytest.mark.parametrize("remedy", ["register", "cancel"])
def test_a_periodic_timer_is_a_warning_until_it_succeeds_or_is_cancelled(group, remedy):
    reminders, replica = group.proxy(Reminders), group.replicas["a"]
    reminders.plan("ann", every=60)
    wait_until_sync(lambda: listed(group), 30)
    group.advance(60)
    wait_until_sync(lambda: any(each.failures > 1 for each in listed(group)), 30)
    (timer,) = listed(group)
    assert (timer.command, timer.error, timer.has_ended) == ("remind", "KeyError", False)
    health = replica.health(30)
    assert health.healthy and [each.code for each in health.problems] == [Code.TIMER_FAILING]
    assert "raftyard_timers_failing 1.0" in replica.metrics()
    getattr(reminders, remedy)("ann")
    group.advance(60)
    wait_until_sync(lambda: not replica.report().problems, 30)


def test_the_last_ended_timers_are_a_warning_for_a_day_and_refusals_are_not(group, monkeypatch):
    monkeypatch.setattr(pending, "KEPT_MAX", 0)
    monkeypatch.setattr(failing, "LISTED_MAX", 2)
    for name in ("ann", "bob", "c" * 5000, ""):
        group.proxy(Reminders).plan(name)
    wait_until_sync(lambda: not group.replicas["a"].list_timers(), 30)
    bob, long = listed(group)
    assert "bob" in bob.key and bob.has_ended
    assert len(long.key) < 300
    group.advance(24 * 3600)
    assert listed(group) == (bob, long)
    assert not group.replicas["a"].report().problems
    assert "raftyard_timers_failing 0.0" in group.replicas["a"].metrics()


@pytest.mark.parametrize("machine", [Reminders, StoredReminders])
@pytest.mark.parametrize("crash", [False, True])
@pytest.mark.slow_variants
def test_a_failed_timer_stays_listed_after_a_restart(machine, crash):
    with ReplicaGroup(machine, size=1) as group:
        group.proxy(machine).plan("ann")
        group.advance(0)
        (before,) = listed(group)
        group.restart(crash=crash)
        assert listed(group) == (before,)


def test_advance_waits_for_a_timer_that_the_member_has_begun_by_itself(monkeypatch):
    has_begun = threading.Event()

    class SlowReminders(StoredReminders):
        @command
        def remind(self) -> None:
            has_begun.set()
            time.sleep(0.3)
            super().remind()

    async def confirmed_before_the_timer(node, timeout_s):
        return 0

    with ReplicaGroup(SlowReminders, size=1, checking=False) as group:
        group.proxy(SlowReminders).plan("ann")
        assert has_begun.wait(30)
        with monkeypatch.context() as patch:
            patch.setattr(Node, "read_index", confirmed_before_the_timer)
            group.advance(0)
        assert listed(group)


def test_only_an_operator_and_an_unscrubbed_backup_have_its_arguments(group, tmp_path, monkeypatch):
    group.proxy(Reminders).plan("confidential")
    group.advance(0)
    report = group.replicas["a"].report()
    assert report.failing_timers[0].arguments == '{"name": "confidential"}'
    assert "confidential" not in str(without_timer_keys(report))
    group.replicas["a"].backup(tmp_path / "full")
    scrubbed = scrub_backup(tmp_path / "full", tmp_path / "first")
    assert "kept timers of Reminders.remind: 1" in scrubbed.kept
    group.replicas["a"].discard_timers("Reminders.remind")
    monkeypatch.setattr(pending, "KEPT_MAX", 0)
    group.proxy(Reminders).plan("confidential")
    group.advance(0)
    group.replicas["a"].backup(tmp_path / "full")
    assert "failed timers: 1" in scrub_backup(tmp_path / "full", tmp_path / "copy").removed
    assert b"confidential" not in (tmp_path / "copy").read_bytes()


@pytest.mark.parametrize("machine", [Reminders, StoredReminders])
def test_the_log_names_the_line_of_the_program(machine, caplog):
    with ReplicaGroup(machine, size=1) as group:
        group.proxy(machine).plan("ann")
        wait_until_sync(lambda: listed(group), 30)
    line = next(each for each in caplog.messages if "a command raised" in each)
    assert f"{__file__}:" in line


def test_errors_are_counted_apart_from_refusals(group):
    for name in ("", "", "ann"):
        with contextlib.suppress(Refused, CommandFailed):
            group.proxy(Reminders).remind(name)
    metrics, labels = group.replicas["a"].metrics(), '{command="remind",machine="Reminders"}'
    assert f"raftyard_command_failures_total{labels} 3.0" in metrics
    assert f"raftyard_command_errors_total{labels} 1.0" in metrics
