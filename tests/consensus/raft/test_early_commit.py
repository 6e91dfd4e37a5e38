"""Early commit notification; see ``consensus.raft.early_commit``."""

from __future__ import annotations

import pytest

from consensus.raft.configuration import Configuration
from consensus.raft.messages import AppendEntries, AppendEntriesResponse, Heartbeat, InstallSnapshot
from consensus.raft.progress import ProgressState
from consensus.raft.ready import HardState, ReadState
from tests.consensus.raft.group import Group, between, entries_of, group_with_leader, of_kind


def forward(group: Group, name: str = "b", request: int = 1) -> None:
    """Forward a command to the leader, which syncs it."""
    assert group[name].forward(request, [b"%d" % request])
    group.run(name)
    group.deliver(between(name, "a"))


def early_commits(group: Group, receiver: str = "b") -> list[int]:
    """Return the early commit indexes in transit to a member."""
    return [
        message.leader_commit
        for message in group.wire
        if isinstance(message, AppendEntries)
        and message.receiver == receiver
        and message.leader_commit > group["a"].commit_index
    ]


def forwarder_ahead() -> Group:
    """Return a group in which "b" has applied a command before "a" has committed it."""
    group = group_with_leader()
    forward(group)
    group.deliver(between("a", "b"))
    assert group.members["b"].commands == ["1"]
    assert group["a"].commit_index < group["b"].commit_index
    return group


def test_the_forwarder_applies_before_it_has_answered_the_leader() -> None:
    """One round trip from the proposal to the result."""
    group = group_with_leader()
    forward(group)
    assert early_commits(group, "b") == [2]
    assert early_commits(group, "c") == []
    group.deliver(between("a", "b"))
    assert group.members["b"].commands == ["1"]
    assert group.members["a"].commands == []
    group.stabilize()
    assert [group.members[name].commands for name in "abc"] == [["1"]] * 3


def test_no_early_commit_before_the_leader_has_synced() -> None:
    group = group_with_leader()
    group.held = {"a"}
    forward(group)
    group.deliver(between("a", "b"))
    assert group.members["b"].commands == []
    group.persist("a")
    group.deliver(between("a", "b"))
    assert group.members["b"].commands == ["1"]


def test_the_forwarder_applies_only_what_it_has_synced() -> None:
    group = group_with_leader()
    group.held = {"b"}
    forward(group)
    group.deliver(between("a", "b"))
    assert group.members["b"].commands == []
    group.persist("b")
    group.run("b")
    assert group.members["b"].commands == ["1"]


def test_a_sole_voter_leads_only_after_it_has_synced_an_early_commit() -> None:
    group = group_with_leader("ab")
    group.held = {"b"}
    forward(group)
    group.deliver(between("a", "b"))
    group["a"].change_membership("b")
    group.run("a")
    group.deliver(between("a", "b"))
    b = group["b"]
    assert b.configuration.all_voters == ("b",) and b.commit_index > b.log.persisted_index
    b.campaign()
    assert not b.is_leader
    group.persist("b")
    b.campaign()
    assert b.is_leader


def test_no_early_commit_in_a_group_of_five() -> None:
    group = group_with_leader("abcde")
    forward(group)
    assert early_commits(group) == []
    group.deliver(between("a", "b"))
    assert group.members["b"].commands == []


def test_no_early_commit_of_an_older_term_by_counting() -> None:
    """Paper, section 5.4.2, figure 8: another leader may still replace the entry."""
    group = Group((), settings={"message_bytes_max": 1, "inflight_messages_max": 1})
    abc = Configuration.of("abc")
    group.add("a", abc, entries_of(1, 1), HardState(1))
    group.add("b", abc)
    group.add("c", abc)
    group.win("a")
    group.cut = {"c"}
    while group["a"].progress["b"].match_index < 1:
        assert group.deliver()
    forward(group)
    assert group["a"].progress["b"].next_index == 3, "nothing of the new term is in flight"
    assert early_commits(group) == []


def test_no_early_commit_for_learners() -> None:
    """Thesis, section 4.2.1: they do not count for a majority."""
    group = group_with_leader("abc", "l")
    forward(group, "l")
    assert early_commits(group, "l") == []


def test_no_early_commit_during_a_membership_change() -> None:
    """Thesis, section 4.3: the majority changes."""
    group = group_with_leader("abc", "l")
    group["a"].change_membership("abc")
    group.run("a")
    group.drop()
    forward(group)
    assert early_commits(group) == []


def test_a_member_that_lacks_entries_rejects_an_early_commit() -> None:
    """The early commit index is valid only if all earlier messages have arrived."""
    group = group_with_leader()
    forward(group)
    group.drop(lambda message: isinstance(message, AppendEntries) and bool(message.entries))
    group.deliver(between("a", "b"))
    assert group["b"].commit_index == 1
    assert group.members["b"].commands == []


def test_no_early_commit_while_a_member_needs_a_snapshot() -> None:
    """If "b" dies, reads must not wait for the end of the transfer."""
    group = group_with_leader()
    group.cut = {"c"}
    for number in range(5):
        group.propose("a", str(number))
        group.stabilize("a", "b")
    group["a"].compact(group["a"].applied_index)
    forward(group)
    assert early_commits(group) == []
    group.cut = {"b"}
    group.drop()
    group["a"].reconnected("c")
    group.run("a")
    for _ in range(6):
        group["a"].read_index(7)
        group.tick("a")
        while group.deliver(lambda message: not isinstance(message, InstallSnapshot)):
            pass
    assert group["a"].progress["c"].state is ProgressState.SNAPSHOT
    assert ReadState(7, group["a"].commit_index) in group.members["a"].reads


# -- reads ----------------------------------------------------------------------------------------


def test_a_read_waits_for_the_early_commit_index() -> None:
    """The forwarder's caller may have its result, so a later read must include it."""
    group = forwarder_ahead()
    group.drop()
    group["a"].read_index(7)
    group.run("a")
    group.deliver(of_kind(Heartbeat))
    group.deliver(lambda message: not isinstance(message, AppendEntriesResponse))
    assert group.members["a"].reads == [], "the leader has not applied it yet"
    group.beat("a")
    group.beat("a")
    assert group.members["a"].reads == [ReadState(7, 2)]


def test_an_early_commit_covers_only_finished_syncs() -> None:
    group = group_with_leader()
    group.held = {"a"}
    forward(group, request=1)
    forward(group, request=2)
    group.persist("a", 1)
    assert early_commits(group) == [2]


def test_reads_do_not_wait_for_a_sync_in_flight() -> None:
    group = group_with_leader()
    group.held = set("abc")
    forward(group)
    group["a"].read_index(7)
    group.stabilize()
    assert group.members["a"].reads == [ReadState(7, 1)]


def test_an_early_commit_survives_the_leader() -> None:
    """Paper, section 5.4.1: a majority has the entry and votes for no member without it."""
    group = forwarder_ahead()
    group.wire.clear()
    group.cut = {"a"}
    with pytest.raises(AssertionError, match="did not win"):
        group.win("c")
    group.wire.clear()
    group.win("b")
    group.stabilize("b", "c")
    assert group.members["c"].commands == ["1"]


def test_a_read_index_response_raises_the_commit_index() -> None:
    """The reader need not wait for the next AppendEntries."""
    group = group_with_leader()
    group["a"].propose([b"x"])
    group.run("a")
    group.deliver(between("a", "c"))
    group.deliver(between("c", "a"))
    group.deliver(lambda message: bool(getattr(message, "entries", ())))
    group.drop()
    assert (group["a"].commit_index, group["b"].commit_index) == (2, 1)
    group["b"].read_index(3)
    group.run("b")
    group.deliver()
    group.deliver(between("a", "c"))
    group.deliver(between("c", "a"))
    group.deliver(between("a", "b"))
    assert group.members["b"].reads == [ReadState(3, 2)]
    assert group.members["b"].commands == ["x"]
