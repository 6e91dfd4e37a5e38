"""Disks that stall, and disks that were replaced by an older copy."""

from __future__ import annotations

import copy

import pytest

from consensus.raft.invariants import LogRolledBack
from consensus.raft.messages import AppendEntries, TimeoutNow
from tests.consensus.raft.group import group_with_leader, of_kind

TIMEOUT = 10


def leaders_after(group, ticks):
    for _ in range(ticks):
        for name in group.members:
            group.tick(name)
        group.stabilize()
    return [name for name in group.members if group[name].is_leader]


def test_leader_with_a_stalled_disk_transfers_leadership():
    group = group_with_leader()
    group.held = {"a"}
    group.propose("a", "x")
    assert leaders_after(group, TIMEOUT - 1) == ["a"]
    (leader,) = leaders_after(group, 1)
    assert leader != "a"
    assert leaders_after(group, 5 * TIMEOUT) == [leader] == [group["a"].leader]
    assert group.members[leader].commands == ["x"]


@pytest.mark.parametrize("voters", ["a", "abc"])
def test_leader_stays_if_all_disks_stall(voters):
    group = group_with_leader(voters)
    group.held = set(voters)
    group.propose("a", "x")
    assert leaders_after(group, 5 * TIMEOUT) == ["a"]
    assert group["a"].transfer_target is None


@pytest.mark.parametrize("healthy", "bc")
def test_leadership_goes_to_the_member_whose_machine_is_not_stalled(healthy):
    group = group_with_leader()
    for name in "abc":
        group[name].machine_stalled = name != healthy
    assert leaders_after(group, 2 * TIMEOUT) == [healthy]


@pytest.mark.parametrize("is_stalled", [False, True])
def test_a_requested_transfer_away_from_a_stalled_machine_is_automatic(is_stalled):
    group = group_with_leader()
    group["a"].machine_stalled = is_stalled
    group["a"].transfer_leadership("b")
    group.run("a")
    assert group.drop(lambda it: isinstance(it, TimeoutNow) and it.automatic == is_stalled)


def test_reads_cause_no_retransmission_to_a_member_that_is_syncing():
    group = group_with_leader()
    group.beat("a")
    group.held = {"b"}
    group.propose("a", "x")
    group.stabilize()
    group["a"].read_index(1)
    group.run("a")
    while group.deliver():
        assert not group.drop(of_kind(AppendEntries))


def test_older_copy_with_other_entries_is_detected():
    group = group_with_leader()
    group.cut = {"a"}
    group.propose("a", "lost", "lost", "lost")
    group.drop()
    older = copy.deepcopy(group.members["a"].disk)
    group.elect("b")
    group.cut = set()
    group.propose("b", "x")
    group.beat("b")
    assert group.members["a"].commands == ["x"]
    group.members["a"].disk = older
    group.restart("a")
    group.beat("b")
    assert group.members["a"].commands == []
    group.propose("b", "y")
    with pytest.raises(LogRolledBack):
        group.stabilize()
