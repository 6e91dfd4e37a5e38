"""A member that is far behind in applying gives up its leadership, and shuts down cleanly."""

import asyncio
import itertools
import threading
import time
from concurrent.futures import Future

import pytest

from consensus import MethodMachine, command, query
from consensus.hosting import stuck_leader
from consensus.machines.outcomes.large import idle_timeout
from consensus.node import lifecycle
from consensus.report import GroupReport, MemberDetails, MemberView
from tests.consensus.hosting.hosts import addresses
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

WAIT_S = 60
TIMING = {"election_timeout_ms": 2000, "heartbeat_interval_ms": 100}


class Tally(MethodMachine, label="v1"):
    def __init__(self):
        self.count = 0

    @command
    def add(self) -> None:
        self.count += 1

    @query
    def read(self) -> int:
        return self.count


class Delays:
    """Keeps members from applying further batches, as a slow machine in another thread does."""

    def __init__(self, hosts):
        self._hosts = hosts
        self.gate = Future()

    def hold(self, *names):
        for name in names:
            self._hosts[name]._run(self._hold)

    async def _hold(self, node):
        applier = node.group.parts.applier
        scheduler, apply_steps = applier.scheduler, applier._apply_steps

        def held(batch):
            yield self.gate
            yield from apply_steps(batch)

        scheduler._apply_steps = held

    def end(self):
        if not self.gate.done():
            self.gate.set_result(None)


@pytest.fixture
def delays(hosts):
    """The group has the leader a, and has applied one command."""
    hosts.members = addresses("abc")
    hosts.start_all(hosts.members, machine=Tally, **TIMING).add()
    hosts["a"].transfer_leadership("a")
    assert [hosts.notes[name].read() for name in "abc"] == [1, 1, 1]
    yield (delays := Delays(hosts))
    delays.end()


def add(hosts, name, count):
    for _ in range(count):
        hosts.notes[name].add()
    return hosts[name].status().applied_index


def test_a_shutdown_names_its_backlog_and_applies_all_of_it(hosts, delays, monkeypatch, caplog):
    monkeypatch.setattr(lifecycle, "STOP_WAIT_S", 0.05)
    delays.hold("c")
    index = add(hosts, "a", 10)
    wait_until_sync(lambda: hosts["c"]._run(delivered_index) >= index, WAIT_S)
    stopping = threading.Thread(target=hosts.stop, args="c")
    stopping.start()
    wait_until_sync(lambda: "must apply earlier commands" in caplog.text, WAIT_S)
    delays.end()
    stopping.join(WAIT_S)
    assert hosts.machines["c"].count == 11
    assert "not saved" not in caplog.text


async def test_the_time_limit_of_a_shutdown_is_extended_while_commands_are_applied():
    applied = itertools.count()
    async with idle_timeout(1, applied.__next__):
        await asyncio.sleep(1.5)
    with pytest.raises(TimeoutError):
        async with idle_timeout(0.1, lambda: 0):
            await asyncio.sleep(WAIT_S)


def test_a_leader_that_is_behind_hands_over_to_the_voter_that_keeps_up(hosts, delays, monkeypatch):
    monkeypatch.setattr(stuck_leader, "BEHIND_S", 2)
    delays.hold("a", "b")
    began_s = time.monotonic()
    add(hosts, "c", 1)
    wait_until_sync(lambda: hosts["c"].status().engine.leader not in ("a", None), WAIT_S)
    assert time.monotonic() - began_s >= stuck_leader.BEHIND_S
    assert hosts["c"].status().engine.leader == "c"


@pytest.mark.parametrize(
    "obstacle", [{"next_label": "v2"}, {"is_migrating": True}, {"paused_index": 1}]
)
def test_a_leader_keeps_its_role_during_a_pause_or_a_switch(obstacle):
    def report(paused_index=0, **switch):
        members = (
            MemberView(name, "", "follower", "", True, True, 0, 0, details)
            for name, details in {
                "b": MemberDetails("follower", 1, 9, 9),
                "c": MemberDetails("follower", 1, 9, 0, paused_index=paused_index),
            }.items()
        )
        return GroupReport("a", "a", 1, tuple(members), **switch)

    assert stuck_leader._faster_members(report(), 5) == {"b"}
    assert stuck_leader._faster_members(report(**obstacle), 5) == set()


async def delivered_index(node):
    return node.group.parts.applier.delivered_index
