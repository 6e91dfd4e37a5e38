"""A member continues while its disk is busy, and relies only on what is synced."""

from __future__ import annotations

import asyncio
import os
import threading
from collections import deque
from concurrent.futures import Future

import pytest

from consensus.engines.native import log_writer
from consensus.errors import NotLeader, StorageError
from consensus.raft.messages import Heartbeat, HeartbeatResponse
from consensus.storage.jobs import complete, run_now
from consensus.types import Consistency
from tests.consensus.engines.native.groups import PATIENCE_S, group
from tests.consensus.engines.native.member import Member, acknowledge, command, leader, propose
from tests.waiting import wait_until


class Disk:
    """Runs jobs at once, or when the test says so."""

    def __init__(self, *, slow=True):
        self.slow = slow
        self.jobs = deque()

    def __call__(self, job):
        if not self.slow:
            return run_now(job)
        self.jobs.append((Future(), job))
        return self.jobs[-1][0]

    def finish(self, member):
        """Finish the oldest job, and return what the member sends then."""
        member.sent.clear()
        complete(*self.jobs.popleft())
        member.driver.process_events()
        return member.sent


def test_acknowledgements_wait_for_their_own_sync():
    disk = Disk()
    member = Member(run_job=disk)
    for _ in range(2):
        assert member.append((0, 0), command(1, 1), term=1) == []
    assert member.append((1, 1), command(2, 1), term=1) == []
    assert member.append((2, 1), command(3, 1), term=1, commit=3) == []
    assert member.receive(Heartbeat("a", "b", 1, 0, 1)) == [HeartbeatResponse("b", "a", 1, 1)]
    assert [message.match_index for message in disk.finish(member)] == [1]
    assert member.host.commands == ["1@1"]
    assert [message.match_index for message in disk.finish(member)] == [3]
    assert len(member.host.commands) == 3


def test_nothing_is_acknowledged_or_written_after_a_failed_batch():
    def fail():
        raise OSError("no space")

    disk = Disk()
    member = Member(run_job=disk)
    member.driver.log_writer.add_job(fail)
    member.append((0, 0), command(1, 1), term=1)
    member.append((1, 1), command(2, 1), term=1)
    with pytest.raises(StorageError, match="no space"):
        disk.finish(member)
    disk.slow = False
    member.driver.close()
    assert member.sent == []
    assert member.again().driver.core.log.last_index == 0


def test_stalled_follower_keeps_a_bounded_number_of_bytes(monkeypatch):
    monkeypatch.setattr(log_writer, "QUEUED_BYTES_MAX", 3000)
    member = Member(run_job=Disk())
    for index in range(20):
        member.append((index, min(index, 1)), command(index + 1, 1, "x" * 1000), term=1)
    assert member.driver.core.log.last_index == 4


def test_proposals_during_a_sync_are_committed_by_the_next_one():
    disk = Disk(slow=False)
    member = leader(run_job=disk)
    disk.slow = True
    for sequence in range(1, 201):
        propose(member, sequence)
        member.driver.release_delayed()
    for applied in (1, 200):
        disk.finish(member)
        acknowledge(member)
        assert len(member.host.commands) == applied


def test_log_is_compacted_after_the_sync_of_its_snapshot():
    disk = Disk(slow=False)
    member = Member(run_job=disk)
    member.append((0, 0), command(1, 1), term=1, commit=1)
    disk.slow = True
    for step in member.driver.take_snapshot():
        while not step.done():
            assert member.driver.core.log.snapshot.index == 0
            disk.finish(member)
    assert member.driver.core.log.snapshot.index == 1
    assert member.driver.snapshots.newest().command_index == 1


def test_idle_member_stores_its_commit_index():
    member = leader()
    propose(member, 1)
    acknowledge(member)
    for _ in range(member.driver.core.config.election_timeout_ticks):
        member.driver.tick()
    member.driver.process_events()
    assert member.again().host.commands == ["c1"]


@pytest.mark.slow
async def test_group_serves_while_the_leaders_disk_stalls(tmp_path):
    resume = threading.Event()
    async with group(tmp_path) as members:
        await members.propose(1)
        await members.caught_up()
        name = await members.led()
        stalled, other = members.nodes[name], members.nodes[await members.follower()]
        stalled.engine.member.store(lambda: resume.wait(4 * PATIENCE_S))
        try:
            write = asyncio.ensure_future(other.propose(b"during the stall"))
            core = stalled.engine.member.driver.core
            await wait_until(lambda: core.commit_index > core.applied_index, PATIENCE_S, "a commit")
            if core.is_leader:  # a keepalive must go to the successor without a timeout
                with pytest.raises(NotLeader):
                    await asyncio.wait_for(stalled.engine.ask_leader(b"", 1000), PATIENCE_S)
            await wait_until(lambda: members.leader() not in ("", name), PATIENCE_S, "a successor")
            await asyncio.gather(write, return_exceptions=True)
            await members.propose(3)
            assert set(await stalled.query(None, consistency=Consistency.SERIALIZABLE)) == {b"c1"}
        finally:
            resume.set()
        await members.caught_up()


@pytest.mark.slow
async def test_running_members_write_no_file_in_the_event_loop(tmp_path, monkeypatch):
    """With new segments, compaction, and a received snapshot."""
    threads = set()

    def recording(function):
        return lambda *args: threads.add(threading.current_thread().name) or function(*args)

    async with group(tmp_path, snapshot_entries=5) as members:
        late = await members.follower()
        await members.stop(late)
        await members.propose(30)
        for name in members.nodes:
            await members.engine(name).save_snapshot()
        await members.start(late)
        with monkeypatch.context() as patch:
            for name in ("pwrite", "fsync", "replace", "unlink"):
                patch.setattr(os, name, recording(getattr(os, name)))
            await members.propose(30, size=30_000)
            await members.caught_up()
        assert members.nodes[late].machine.restored
    assert threads == {"raftyard-log", "raftyard-snapshots"}
