"""A query that never ends on the leader stops neither the timers nor the operations of a group."""

import contextlib
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from consensus import MethodMachine, ReadFailed, command, context, query, with_options
from consensus.engines.native import priority
from consensus.hosting import stuck_leader
from tests.consensus.hosting.hosts import Hosts, addresses
from tests.logs import capture_logs
from tests.waiting import wait_until_sync

WAIT_S = 60
BEGAN, MAY_END = threading.Event(), threading.Event()


class Reminders(MethodMachine):
    def __init__(self):
        self.sent = 0

    @command
    def plan(self) -> None:
        context.schedule(self.send, after=0)

    @command
    def send(self) -> None:
        self.sent += 1

    @query
    def count(self) -> int:
        return self.sent

    @query
    def report(self) -> None:
        BEGAN.set()
        MAY_END.wait()


@pytest.fixture
def group(hosts, monkeypatch):
    """The members and a proxy of b. The leader a has a query that does not end, and a command."""
    monkeypatch.setattr(stuck_leader, "UNREADY_S", float("inf"))
    BEGAN.clear()
    MAY_END.clear()
    timing = {"election_timeout_ms": 1000, "heartbeat_interval_ms": 100}
    hosts.start_all(addresses("abc"), machine=Reminders, **timing)
    try:
        hosts["a"].transfer_leadership("a")
        while not BEGAN.is_set():
            with pytest.raises(ReadFailed):
                with_options(hosts.notes["a"], timeout_s=0.2).report()
        hosts.notes["b"].plan()
        yield hosts, hosts.notes["b"]
    finally:
        MAY_END.set()


def test_the_leader_transfers_its_leadership_so_that_timers_run(group, monkeypatch):
    replicas, reminders = group
    monkeypatch.setattr(stuck_leader, "UNREADY_S", 0)
    wait_until_sync(lambda: reminders.count() == 1, WAIT_S)
    (problem,) = replicas["a"].health().problems
    assert "Reminders.report" in problem


@pytest.mark.slow
def test_a_query_whose_caller_still_waits_counts_as_stuck_later(tmp_path, monkeypatch):
    monkeypatch.setattr(stuck_leader, "UNREADY_S", 0)
    monkeypatch.setattr(stuck_leader, "AWAITED_S_MAX", 2)
    monkeypatch.setattr(stuck_leader, "CHECK_S", 0.05)
    monkeypatch.setattr(priority, "WAIT_TIMEOUTS", 1)
    monkeypatch.setattr(priority, "WAIT_TIMEOUTS_MAX", 1)
    MAY_END.clear()
    with contextlib.ExitStack() as running:
        hosts, peers = Hosts(tmp_path), addresses("abc")
        running.callback(hosts.stop)
        for name in peers:
            hosts.start(name, peers, Reminders, leader_priority=int(name == "a"))
        caller = running.enter_context(ThreadPoolExecutor(1))
        running.callback(MAY_END.set)
        wait_until_sync(lambda: hosts["a"].status().engine.leader == "a", WAIT_S)
        began_s = time.monotonic()
        with capture_logs() as logs:
            answer = caller.submit(with_options(hosts.notes["a"], timeout_s=5 * WAIT_S).report)
            wait_until_sync(
                lambda: any("Reminders.report" in it.get("reason", "") for it in logs), WAIT_S
            )
        assert time.monotonic() - began_s >= stuck_leader.AWAITED_S_MAX
        wait_until_sync(lambda: hosts["b"].status().engine.leader in ("b", "c"), WAIT_S)

        # Its priority brings the leadership back when the query has ended, and not before.
        assert hosts["a"]._started().runner.node.engine.member.driver.core.offered_priority == 0
        MAY_END.set()
        answer.result(WAIT_S)
        wait_until_sync(lambda: hosts["a"].status().engine.leader == "a", WAIT_S)


def test_another_member_can_take_the_leadership(group):
    replicas, _ = group
    assert replicas["b"].transfer_leadership("b") == "b"
