"""Failover, snapshots, changes of members, read-only nodes and code versions."""

from __future__ import annotations

import os
import pickle
import shutil
from pathlib import Path
from typing import Any

import pytest

from consensus.syncobj import (
    FAIL_REASON,
    SERIALIZER_STATE,
    SyncObjException,
    batteries,
    replicated,
    syncobj_admin,
)
from tests.consensus.syncobj.nodes import (
    SYNC,
    Items,
    Nodes,
    compact,
    leader_of,
    outcome,
    wait,
)

pytestmark = pytest.mark.slow


def test_calls_are_applied_once_and_in_order_when_the_leader_stops(nodes: Nodes) -> None:
    members = nodes.cluster(3)
    leader = leader_of(members)
    caller, other = (member for member in members if member is not leader)
    leader.addOnTickCallback(lambda: leader.items and leader.destroy())
    results = []
    for number in range(10_000):
        caller.add(number, callback=lambda *result: results.append(result))
    wait(lambda: len(results) == len(other.items) == 10_000)
    assert results == [(number + 1, FAIL_REASON.SUCCESS) for number in range(10_000)]
    assert other.items == list(range(10_000))


@pytest.mark.parametrize("size", [2, 3])
def test_members_without_files_restart_one_after_another(nodes: Nodes, size: int) -> None:
    nodes.durable = False
    members = nodes.cluster(size)
    members[0].add("first", **SYNC)
    for number in range(size):
        members[number].destroy_synchronous()
        members[number] = nodes.start(number, size)
        wait(members[number].isReady)
        assert members[number].add(number, **SYNC) == number + 2


def test_member_that_lost_its_data_elects_no_outdated_leader(
    nodes: Nodes, caplog: pytest.LogCaptureFixture
) -> None:
    members = nodes.cluster(3)
    wait(lambda: members[1].isNodeConnected(members[2].selfNode))
    members[2].destroy_synchronous()
    members[0].add("acknowledged", **SYNC)
    nodes.stop()
    shutil.rmtree(nodes.directory / "journal1.raft")
    empty, outdated = nodes.start(1, 3), nodes.start(2, 3)
    outdated.add("later")
    wait(lambda: "has lost its data" in caplog.text and outdated.getStatus()["uptime"] >= 3)
    assert outdated._getLeader() is None
    nodes.start(0, 3)
    wait(lambda: empty.items == ["acknowledged", "later"])


def test_member_that_lost_its_data_waits_for_all_four_others(
    nodes: Nodes, caplog: pytest.LogCaptureFixture
) -> None:
    """The silent member may be a leader that still counts the lost acknowledgements."""
    members = nodes.cluster(5)
    wait(lambda: all(each.isNodeConnected(members[4].selfNode) for each in members[:4]))
    for member in members[3:]:
        member.destroy_synchronous()
    shutil.rmtree(nodes.directory / "journal4.raft")
    empty = nodes.start(4, 5)
    members[0].add("acknowledged", **SYNC)
    wait(lambda: "has lost its data" in caplog.text or empty.items)
    assert not empty.items
    nodes.start(3, 5)
    wait(lambda: empty.items == ["acknowledged"])


def test_members_are_added_removed_and_added_again(nodes: Nodes) -> None:
    (first,) = nodes.cluster(1, dynamicMembershipChange=True)
    compact(first)
    for number in (1, 2):
        newest = nodes.start(number, number)
        assert outcome(first.addNodeToCluster, nodes.addresses[number])[1] == FAIL_REASON.SUCCESS
        wait(newest.isReady)
    assert outcome(first.addNodeToCluster, nodes.addresses[2])[1] == FAIL_REASON.REQUEST_DENIED
    for keeps_data in (True, False):
        assert outcome(first.removeNodeFromCluster, newest.selfNode)[1] == FAIL_REASON.SUCCESS
        assert newest.selfNode not in first.otherNodes
        newest.destroy_synchronous()
        if not keeps_data:
            shutil.rmtree(nodes.directory / "journal2.raft")
        newest = nodes.start(2, 3)
        assert outcome(first.addNodeToCluster, newest.selfNode)[1] == FAIL_REASON.SUCCESS
        wait(newest.isReady)
        newest.add(keeps_data, **SYNC)
    assert newest.items == [*range(70), True, False]
    nodes.stop()
    first = nodes.start(0, 1)
    wait(lambda: len(first.otherNodes) == 2)


def test_static_cluster_moves_to_other_addresses(nodes: Nodes) -> None:
    compact(*nodes.cluster(2))
    nodes.stop()
    nodes.addresses.reverse()
    alone = nodes.start(0, 2)
    wait(lambda: len(alone.items) == 70)
    assert nodes.start(1, 2).add("moved", **SYNC) == 71


def test_leadership_is_transferred(nodes: Nodes) -> None:
    members = nodes.cluster(2, raftMinTimeout=2, raftMaxTimeout=3)
    leader = leader_of(members)
    (follower,) = (member for member in members if member is not leader)
    assert outcome(follower.transferLeadership)[1] == FAIL_REASON.NOT_LEADER
    assert outcome(leader.transferLeadership, nodes.addresses[3])[1] == FAIL_REASON.REQUEST_DENIED
    assert syncobj_admin.main(["-conn", leader.selfNode.id, "-transfer"]) == 0
    wait(follower._isLeader)


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_large_state_reaches_disk_members_and_read_only_nodes(nodes: Nodes) -> None:
    first, second = nodes.start(0, 3), nodes.start(1, 3)
    first.add(os.urandom(3 << 20), **SYNC)
    compact(first, second)
    second.destroy_synchronous()
    later = [nodes.start(number, 3) for number in (1, 2, None)]
    wait(lambda: all(node.isReady() for node in later))
    assert all(node.items == first.items for node in later)
    assert {node.raftLastApplied for node in later} == {72}


@pytest.mark.parametrize("asynchronous", [False, True])
def test_custom_serializer(nodes: Nodes, asynchronous: bool) -> None:
    states = [SERIALIZER_STATE.SUCCESS, SERIALIZER_STATE.SERIALIZING]

    def save(path: str, data: Any) -> None:
        Path(path).write_bytes(pickle.dumps((["saved", *node.items], data)))

    def load(path: str) -> Any:
        node.items, data = pickle.loads(Path(path).read_bytes())
        return data

    nodes.settings.update(serializer=save, deserializer=load, fullDumpFile=nodes.directory / "dump")
    node = nodes.start(0, serializeChecker=states.pop if asynchronous else None)
    compact(node)
    nodes.stop()
    node = nodes.start(0, autoTick=False)
    node.doTick()
    assert node.items == ["saved", *range(70)]


def test_read_only_node_continues_with_other_members(nodes: Nodes) -> None:
    members = nodes.cluster(3, dynamicMembershipChange=True)
    reader = nodes.start(None, 1)
    assert reader.add("a", **SYNC) == 1
    wait(lambda: all(len(member.readonlyNodes) == 1 for member in members))
    members[0].destroy_synchronous()
    assert reader.add("b", **SYNC) == 2
    assert outcome(reader.removeNodeFromCluster, nodes.addresses[0])[1] == FAIL_REASON.SUCCESS
    wait(lambda: len(reader.otherNodes) == 2)


class Upgraded(Items):
    @replicated(ver=1)
    def add(self, item: Any) -> None:
        self.items.append(item.upper())


def test_code_version_is_enabled_after_all_members_are_upgraded(nodes: Nodes) -> None:
    changes = []
    new = nodes.start(0, 2, Upgraded, onCodeVersionChanged=lambda *pair: changes.append(pair))
    old = nodes.start(1, 2)
    new.add("a", **SYNC)
    assert outcome(new.setCodeVersion, 1)[1] == FAIL_REASON.REQUEST_DENIED
    old.destroy_synchronous()
    upgraded = nodes.start(1, 2, Upgraded)
    wait(upgraded.isReady)
    assert outcome(upgraded.setCodeVersion, 1)[1] == FAIL_REASON.SUCCESS
    upgraded.add("b", **SYNC)
    wait(lambda: new.items == ["a", "B"])
    assert changes == [(0, 1)]
    upgraded.destroy_synchronous()
    old = nodes.start(1, 2)
    with pytest.raises(SyncObjException):
        old.add("c", **SYNC)
    assert "code version 1" in old.getStatus()["failure"]


def test_read_only_node_with_another_program_stops_no_member(nodes: Nodes) -> None:
    (member,) = nodes.cluster(1)
    counter = batteries.ReplCounter()
    nodes.start(None, consumers=[counter])
    with pytest.raises(SyncObjException, match=r"does not have 1\.inc_v0"):
        counter.inc(**SYNC)
    assert member.add(1, **SYNC) == 1
