"""Acknowledged commands survive the loss of unsynced data, and of directories."""

import asyncio
import json
import os
import shutil
import threading
import time
from unittest.mock import Mock

import pytest
from pysyncobj.transport import TCPTransport

from consensus import ConsensusError, ReadFailed, StorageError
from consensus.engines.pysyncobj import joining, journal
from consensus.engines.pysyncobj.driver import PySyncObjDriver
from consensus.engines.pysyncobj.snapshot_file import write_initial_snapshot
from consensus.testing import RecordingMachine
from consensus.types import Proposal, ProposalId
from tests.consensus.engines.pysyncobj.members import NAMES, damage, recording, trio
from tests.logs import capture_logs
from tests.waiting import wait_until

FAST = {"election_timeout_ms": 300, "heartbeat_interval_ms": 30}


async def has_no_answer(node):
    with pytest.raises(ConsensusError):
        await node.query(None, timeout_s=1.5)


async def has_everywhere(group, commands):
    await group.leader()
    for node in group.nodes.values():
        assert await node.query(None, timeout_s=30) == commands


async def test_nothing_is_promised_or_applied_before_it_is_on_the_disk(tmp_path, monkeypatch):
    synced, seen, early = {}, set(), []
    sync_data, send, on_commit = journal.sync_data, TCPTransport.send, PySyncObjDriver._on_commit

    def record_sync(descriptor):
        sync_data(descriptor)
        synced[os.fstat(descriptor).st_ino] = os.fstat(descriptor).st_size

    def check(what, raft):
        directory = tmp_path / raft.selfNode.name
        files = [path.stat() for path in directory.glob("log-*.seg")]
        stored = json.loads((directory / "term.json").read_text())
        seen.add(what)
        if (
            any(synced.get(file.st_ino) != file.st_size for file in files)
            or stored["current_term"] != raft.term
            or ("vote" in what and not stored["voted_for"])
        ):
            early.append(what)

    def checked_send(transport, node, message):
        if message["type"] in ("next_node_idx", "request_vote", "response_vote"):
            check(message["type"], transport._raft)
        return send(transport, node, message)

    def checked_commit(driver, text):
        check("commit", driver.raft)
        on_commit(driver, text)

    monkeypatch.setattr(journal, "sync_data", record_sync)
    monkeypatch.setattr(journal, "SEGMENT_BYTES", 1000)
    monkeypatch.setattr(TCPTransport, "send", checked_send)
    monkeypatch.setattr(PySyncObjDriver, "_on_commit", checked_commit)
    async with trio(tmp_path) as group:
        for _ in range(10):
            await asyncio.gather(*(node.propose(b"x") for node in group.nodes.values()))
    assert len(seen) == 4 and not early


@pytest.mark.slow
async def test_a_slow_sync_causes_no_election(tmp_path, monkeypatch):
    async with trio(tmp_path) as group:
        leader, follower = await group.leader(), await group.follower()
        term, log = leader.status().engine.term, follower.engine._journal
        sync = log.sync

        def slow_sync():
            monkeypatch.undo()
            time.sleep(1.3)  # the longest election timeout is 1.2 s
            sync()

        monkeypatch.setattr(log, "sync", slow_sync)
        await follower.propose(b"x", 30)
        await follower.propose(b"y", 30)
        assert follower.status().engine.term == term


@pytest.mark.slow
async def test_a_leader_whose_disk_hangs_relies_on_the_next_leader(tmp_path, monkeypatch):
    async with trio(tmp_path, **FAST) as group:
        leader, follower = await group.leader(), await group.follower()
        log, repaired = leader.engine._journal, threading.Event()
        name, sync = leader.engine.node_id, log.sync
        monkeypatch.setattr(log, "sync", lambda: repaired.wait(60) and sync())
        try:
            leader.engine.propose([Proposal(ProposalId(1, 1, 1), 0, b"x")])
            await wait_until(lambda: leader.status().engine.leader not in (None, name), 30)
            await follower.read_index(30)
            await follower.propose(b"y", 30)
        finally:
            repaired.set()
        await has_everywhere(group, await follower.query(None))


@pytest.mark.slow
async def test_a_member_without_its_disk_does_not_elect_one_that_is_behind(tmp_path):
    async with trio(tmp_path, **FAST) as group:
        await group.stop("cas")
        await (await group.leader()).propose(b"kept")
        await group.stop("ann", "bob")
        shutil.rmtree(tmp_path / "bob")
        await group.start("cas")
        for _ in range(2):  # a restart does not end the wait
            await has_no_answer(await group.start("bob"))
            await group.stop("bob")
        await group.start("bob")
        await group.start("ann")
        await has_everywhere(group, [b"kept"])
        await group.stop("ann")  # bob has caught up, and votes again
        await has_everywhere(group, [b"kept"])


def test_a_member_without_its_disk_neither_votes_twice_nor_for_a_shorter_log():
    raft, log = Mock(term=0, now_s=lambda: 0.0), Mock(joining=True, end=(0, 1))
    member = joining.Joining(raft, Mock(peers=("ann", "cas")), log)

    def may_vote(index):
        request = {"type": "request_vote", "last_log_term": 4, "last_log_index": index}
        return member.accepts(request)

    member.on_hello("cas", {"log": (5, (4, 10), False)})
    member.before_tick()
    assert not may_vote(20) and not member.accepts({"type": "append_entries"})
    member.on_hello("ann", {"log": (7, (4, 20), False)})
    member.before_tick()
    raft.use_up_vote.assert_called_once_with(7)
    assert may_vote(20) and not may_vote(19) and member.accepts({"type": "append_entries"})


@pytest.mark.slow
async def test_an_empty_majority_waits_for_the_last_member(tmp_path, monkeypatch):
    monkeypatch.setattr(joining, "UNREACHABLE_S", 1.0)
    async with trio(tmp_path, **FAST) as group:
        await group.nodes["cas"].propose(b"kept")
        await group.stop(*NAMES)
        with capture_logs() as logs:
            for name in "ann", "bob":
                shutil.rmtree(tmp_path / name)
                await group.start(name)
            await has_no_answer(group.nodes["ann"])
            with pytest.raises(ReadFailed, match="has not received the state"):
                group.nodes["ann"].check_serializable()
            await wait_until(lambda: any(line.get("missing") == ["cas"] for line in logs))
        await group.start("cas")
        await has_everywhere(group, [b"kept"])


@pytest.mark.slow
@pytest.mark.parametrize("is_restored", [False, True])
async def test_a_damaged_directory_is_moved_aside(tmp_path, is_restored):
    commands = [b"restored"] * is_restored
    if is_restored:
        machine = RecordingMachine()
        machine.commands += commands
        for name in NAMES:
            (tmp_path / name).mkdir()
            write_initial_snapshot(tmp_path / name, NAMES, machine.snapshot().chunks())
    async with trio(tmp_path, **FAST) as group:
        name = (await group.follower()).engine.node_id
        for number in range(10):
            commands.append(b"%d" % number)
            await group.nodes[name].propose(commands[-1])
        await group.stop(name)
        damage(tmp_path / name, "log-*.seg")
        with pytest.raises(StorageError, match="Move the data directory aside"):
            await group.start(name)
        (tmp_path / name).rename(tmp_path / "damaged")
        await group.start(name)
        await has_everywhere(group, commands)


@pytest.mark.slow
async def test_a_member_halts_if_a_received_snapshot_cannot_replace_its_log(tmp_path, monkeypatch):
    async with trio(tmp_path, snapshot_entries=2, **FAST) as group:
        await group.stop("cas")
        for _ in range(10):
            await (await group.leader()).propose(b"x")
        for node in group.nodes.values():
            await node.engine.save_snapshot()
        monkeypatch.setattr(journal.SegmentJournal, "clear", Mock(side_effect=OSError(28, "Full")))
        late = await group.start("cas")
        assert "the log cannot be written" in await asyncio.wait_for(late.wait_halted(), 30)
        assert len(recording(late).commands) <= 10
