"""The leader: acknowledgements and the commit index (paper, sections 5.3 and 5.4.2)."""

from __future__ import annotations

import pytest

from consensus.raft.configuration import Configuration
from consensus.raft.election import become_follower
from consensus.raft.invariants import InvariantViolated
from consensus.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    EntryKind,
)
from consensus.raft.progress import ProgressState
from consensus.raft.ready import HardState
from tests.consensus.raft.group import Group, between, entries_of, group_with_leader, terms_of

ABC = Configuration.of("abc")


def test_a_new_leader_appends_a_no_op_entry() -> None:
    """Thesis, section 6.4: the leader learns the commit index with it."""
    group = group_with_leader()
    assert [(e.index, e.term, e.kind) for e in group.members["b"].disk.entries] == [
        (1, 1, EntryKind.NOOP)
    ]


def test_an_entry_is_committed_by_a_majority() -> None:
    """Paper, section 5.3."""
    group = group_with_leader("abcde")
    group.propose("a", "x")
    for peer in "bc":
        assert group.members["a"].commands == []
        group.deliver(between("a", peer))
        group.deliver(between(peer, "a"))
    assert group.members["a"].commands == ["x"]


def test_a_leader_never_overwrites_its_own_log() -> None:
    """Paper, figure 3, leader append-only."""
    group = group_with_leader()
    group.cut = {"a"}
    group.propose("a", *"wxyz")
    before = group["a"].log.slice(1, group["a"].log.last_index + 1)
    with pytest.raises(InvariantViolated, match="b and a lead term 1"):
        group.step(
            AppendEntries(
                sender="b",
                receiver="a",
                term=1,
                prev_log_index=1,
                prev_log_term=1,
                entries=tuple(entries_of(1, first=2)),
                leader_commit=0,
            )
        )
    assert group["a"].log.slice(1, group["a"].log.last_index + 1) == before


def figure_8() -> Group:
    """Paper, figure 8 (c): "a" leads term 4, and its entry of term 2 is on "a", "b" and "c"."""
    logs = {"a": (1, 2), "b": (1, 2), "c": (1,), "d": (1,), "e": (1, 3)}
    group = Group((), settings={"message_bytes_max": 1, "pre_vote": False})
    for name, terms in logs.items():
        group.add(name, Configuration.of(logs), entries_of(*terms), HardState(3))
    group.cut = {"e"}
    group.win("a")
    group.cut = {"d", "e"}
    for _ in range(2):
        group.deliver(between("a"))
        group.deliver(between(None, "a"))
    assert terms_of(group["b"]) == [1, 2, 4]
    assert terms_of(group["c"]) == [1, 2]
    return group


def test_a_leader_never_commits_an_older_term_by_counting() -> None:
    """Paper, section 5.4.2, figure 8 (d): the entry of term 2 is on a majority, and is lost."""
    group = figure_8()
    assert group["a"].commit_index == 0
    group.wire.clear()
    group.cut = {"a", "b"}
    become_follower(group["e"], 4, None)
    group.elect("e")
    group.stabilize()
    group.cut = set()
    group.beat("e")
    group.beat("e")
    assert all(group.members[name].commands == ["1@1", "2@3"] for name in "abcde")


def test_an_older_term_is_committed_with_an_entry_of_the_leaders_term() -> None:
    """Paper, section 5.4.2, figure 8 (e): no member without the entry can win any more."""
    group = figure_8()
    group.stabilize("a", "b", "c")
    assert group["a"].commit_index == 3
    assert group.members["c"].commands == ["1@1", "2@2"]


def test_the_leader_counts_itself_only_for_synced_entries() -> None:
    """Thesis, section 10.2.1: the leader's sync may end after those of the followers."""
    group = group_with_leader()
    group.held = {"a"}
    index = group.propose("a", "x")
    group.deliver(between("a", "b"))
    group.deliver(between("b", "a"))
    assert group["a"].commit_index == index - 1, "only one disk has it"
    group.deliver(between("a", "c"))
    group.deliver(between("c", "a"))
    assert group["a"].commit_index == index, "two others have it"
    assert group.members["a"].commands == [], "no machine leads its own log"
    group.persist("a")
    assert group.members["a"].commands == ["x"]


def test_a_single_member_commits_after_its_sync() -> None:
    group = group_with_leader("a")
    group.held = {"a"}
    index = group.propose("a", "x")
    assert group["a"].commit_index == index - 1
    group.persist("a")
    assert group["a"].commit_index == index


def test_a_late_acknowledgement_does_not_lower_the_match_index() -> None:
    """The match index only grows within a term."""
    group = group_with_leader()
    group.propose("a", "x")
    group.propose("a", "y")
    group.stabilize()
    group.step(AppendEntriesResponse(sender="b", receiver="a", term=1, success=True, match_index=1))
    assert group["a"].progress["b"].match_index == 3


def test_stale_rejections_are_ignored() -> None:
    """Late and repeated rejections change neither the next index nor the state."""
    group = Group("c")
    group.add("a", ABC, entries_of(1, 1, 2), HardState(2))
    group.add("b", ABC, entries_of(1), HardState(2))
    group.elect("a")
    progress = group["a"].progress["b"]
    assert (progress.state, progress.match_index) == (ProgressState.REPLICATE, 4)
    group.propose("a", "x")
    before = progress.next_index
    for rejected in (0, 1, 3, 4):
        group.step(
            AppendEntriesResponse(
                sender="b", receiver="a", term=3, success=False, rejected_index=rejected
            )
        )
        assert (progress.state, progress.next_index) == (ProgressState.REPLICATE, before)


def test_a_match_index_beyond_the_leaders_log_stops_the_leader() -> None:
    """This is the result of a fault; the leader could commit entries that do not exist."""
    group = group_with_leader()
    with pytest.raises(InvariantViolated, match="committed entries that the leader lacks"):
        group.step(
            AppendEntriesResponse(sender="b", receiver="a", term=1, success=True, match_index=99)
        )
