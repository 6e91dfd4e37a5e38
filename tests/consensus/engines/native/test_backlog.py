"""A follower whose machine is far behind takes no entries, unless its group may need them."""

from concurrent.futures import Future

import pytest

from consensus.engines.native import backlog
from consensus.node.layer import Pause
from consensus.raft.messages import Heartbeat, HeartbeatResponse, InstallSnapshot, SnapshotMeta
from consensus.storage.snapshots import StoredMeta
from consensus.testing.machines import RecordingMachine
from tests.consensus.engines.native.groups import PATIENCE_S, group
from tests.consensus.engines.native.member import ABC, ListHost, Member, command
from tests.waiting import wait_until

SIZE = 1000


class StalledHost(ListHost):
    applied_index = 0

    def _backlog_after(self):
        return self.applied_index


class Follower(Member):
    def offer(self, *, commit=None, size=SIZE):
        """Send the next entry, by default as committed; return whether it was taken."""
        last = self.driver.core.log.last_index
        entry = command(last + 1, 1, "x" * size)
        commit = last + 1 if commit is None else commit
        return bool(self.append((last, min(last, 1)), entry, term=1, commit=commit))

    def wait(self, timeouts):
        for _ in range(int(timeouts * self.driver.core.config.election_timeout_ticks)):
            self.driver.tick()
            assert self.receive(Heartbeat("a", "b", 1, 0, 1)) == [HeartbeatResponse("b", "a", 1, 1)]


@pytest.fixture(autouse=True)
def small_limit(monkeypatch):
    monkeypatch.setattr(backlog, "UNAPPLIED_BYTES_MAX", 3 * SIZE)


@pytest.fixture
def full():
    follower = Follower(host=StalledHost())
    assert [follower.offer() for _ in range(5)] == [True] * 4 + [False]
    return follower


def test_a_full_follower_takes_as_much_as_it_applies(full):
    full.host.applied_index = 2
    assert [full.offer() for _ in range(3)] == [True, True, False]


def test_small_commands_are_limited_by_their_number(monkeypatch):
    monkeypatch.setattr(backlog, "UNAPPLIED_COMMANDS_MAX", 2)
    follower = Follower(host=StalledHost())
    assert [follower.offer(size=1) for _ in range(4)] == [True] * 3 + [False]


def test_a_full_follower_takes_nothing_while_the_others_commit(full):
    for commit in range(6, 12):
        full.wait(0.5)
        assert not full.offer(commit=commit)


def test_a_full_follower_takes_entries_until_its_leader_commits_again(full):
    full.wait(1)
    assert full.offer(commit=5)
    assert full.offer(commit=5)
    assert not full.offer(commit=6)


def test_an_idle_group_does_not_count_as_stalled(full):
    for _ in range(4):
        full.wait(0.5)
        assert full.append((5, 1), term=1, commit=5) == []
    assert not full.offer(commit=5)


def test_a_full_follower_takes_entries_during_a_restore(full):
    snapshot = SnapshotMeta(9, 1, ABC)
    stored = StoredMeta(snapshot, 9, 0)
    full.driver.receive_snapshot(InstallSnapshot("a", "b", 1, snapshot), stored)
    full.driver.process_events()
    assert full.driver.restoring
    assert all(full.offer() for _ in range(10))


class Gated(RecordingMachine):
    """Each batch waits for ``gate``, if there is one."""

    gate = None

    def apply_steps(self, entries):
        if self.gate is not None:
            yield self.gate
        return self.apply_batch(entries)


async def hold_a_follower(running, gate):
    name = await running.follower()
    await running.propose(1)
    await running.caught_up()
    running.nodes[name].machine.gate = gate
    await running.propose(12, SIZE)
    return name


def unapplied(node):
    return sum(len(run.commands) for run in node.unapplied())


@pytest.mark.slow
async def test_a_full_follower_stops_no_group_and_catches_up(tmp_path):
    gate = Future()
    # An election, or a disk that is as slow as one, would also make the follower take entries.
    settings = {"election_timeout_ms": 2000}
    async with group(tmp_path, machine=lambda _: Gated(), **settings) as running:
        try:
            name = await hold_a_follower(running, gate)
            slow = running.nodes[name]
            await wait_until(lambda: unapplied(slow) > 3, PATIENCE_S)
            before = slow.status().engine.log_index
            await running.propose(100, SIZE)
            assert slow.status().engine.log_index < before + 50
            (other,) = running.nodes.keys() - {name, await running.led()}
            await running.stop(other)
            await running.propose(1)
        finally:
            gate.set_result(None)
        await running.caught_up()


@pytest.mark.slow
async def test_a_paused_follower_takes_all_entries(tmp_path):
    pause = Pause()
    async with group(tmp_path, machine=lambda _: Gated()) as running:
        try:
            name = await hold_a_follower(running, pause)
            await wait_until(lambda: unapplied(running.nodes[name]) >= 12, PATIENCE_S)
        finally:
            pause.set_result(None)
        await running.caught_up()
