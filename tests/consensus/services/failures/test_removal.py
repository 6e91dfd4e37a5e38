"""A member is removed before another member reaches a command that fails there."""

import threading

import pytest

from consensus import command, with_options
from tests.consensus.services.failures.machines import WEAK, Shelf, Table
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

WAIT_S = 60
MAY_CONTINUE = threading.Event()


class LateTable(Table):
    @command
    def add_late(self, item: str) -> None:
        if self.member in WEAK:
            assert MAY_CONTINUE.wait(WAIT_S)
            raise MemoryError
        self.db.execute("INSERT INTO items VALUES (?)", [item])


def test_the_vote_keeps_what_a_removed_member_has_acknowledged(members):
    MAY_CONTINUE.clear()
    group = members(LateTable, size=2)
    group.activate()
    WEAK["b"] = 0
    try:
        with_options(group.proxies["a"], timeout_s=WAIT_S).add_late("acknowledged")
        group["b"].remove_member("a")
    finally:
        MAY_CONTINUE.set()
    expected = "a may have applied it and was removed"
    wait_until_sync(lambda: expected in str(group["b"].status().problems), WAIT_S / 4, expected)


def test_a_member_that_was_removed_before_the_command_has_no_vote(members):
    MAY_CONTINUE.set()
    group = members(LateTable, size=2)
    assert group.states() == [[], []]
    group["b"].remove_member("a")
    WEAK["b"] = 0
    with pytest.raises(MemoryError):
        with_options(group.proxies["b"], timeout_s=WAIT_S).add_late("failed")


def test_removing_a_learner_that_has_never_started_ends_the_vote(members):
    group = members(Table)
    group.activate()
    group.add_learner("d")
    WEAK.update(a=1, b=1, c=1)
    group.wait_paused(group.send("a", "add_many", 2), "Start d")
    group["a"].remove_member("d")
    assert group.states() == [[]] * 3


def compact_current_log(group):
    """Send commands until the stopped member c could only catch up from a new snapshot."""
    index = max(replica.status().engine.log_index for replica in group.replicas.values())

    async def has_compacted(node):
        driver = node.engine._running().driver
        driver.outgoing.release_kept()
        may_offer_snapshot = driver.core.is_leader and driver.core.progress["c"].recent_active
        return driver.logged_after(index) is None and not may_offer_snapshot

    def have_compacted():
        with_options(group.proxies["a"], timeout_s=WAIT_S).add_many(0)
        return all(replica._run(has_compacted) for replica in group.replicas.values())

    wait_until_sync(have_compacted, WAIT_S, "the compaction")


@pytest.mark.parametrize("removes_leader", [True, False])
def test_a_removal_waits_for_a_member_that_needs_a_snapshot(members, removes_leader):
    """A paused leader sends no snapshot before a vote, and the new majority could commit none."""
    group = members(Table, snapshot_entries=3)
    group.activate()
    group.stop("c")
    compact_current_log(group)
    WEAK.update(a=1, b=1)
    group.wait_paused(group.send("a", "add_many", 2), "Start c")
    leader = group["a"].status().engine.leader
    (follower,) = {"a", "b"} - {leader}
    removed, staying = (leader, follower) if removes_leader else (follower, leader)
    group.start("c")
    wait_until_sync(lambda: group["c"].status().engine.leader, WAIT_S, "c to hear the leader")
    group[staying].remove_member(removed)
    group.forget(removed)
    assert group.states() == [[]] * 2


@pytest.mark.drill("skip-pending")
@pytest.mark.parametrize("kind", [Shelf, Table])
def test_a_recovery_commits_a_skip_if_the_only_follower_needs_a_snapshot(members, kind):
    group = members(kind, snapshot_entries=3)
    group.activate()
    group.stop("c")
    group.proxies["a"].add_many(1)
    acknowledged = group.proxies["a"].read()
    compact_current_log(group)
    WEAK.update(a=0, b=0)
    group.wait_paused(index := group.send("a", "add_many", 2), "Start c")
    leader = group["a"].status().engine.leader
    group.stop(*{"a", "b"} - {leader}, crash=True)
    group.start("c")
    wait_until_sync(lambda: group["c"].status().engine.leader, WAIT_S, "c to hear the leader")
    group[leader].skip_entry(index)
    group.wait_paused(index, "permanently lost voters, force_new_cluster helps", [leader])
    group.stop()
    group.start(leader, force_new_cluster=True)
    assert group.states() == [acknowledged]
