"""The follower: AppendEntries and heartbeats (paper, figure 2)."""

from __future__ import annotations

import pytest

from consensus.raft.configuration import Configuration
from consensus.raft.invariants import InvariantViolated
from consensus.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    Heartbeat,
    LogEntry,
)
from consensus.raft.ready import HardState
from tests.consensus.raft.group import (
    Group,
    between,
    entries_of,
    follower,
    group_with_leader,
    terms_of,
)

ABC = Configuration.of("abc")


def append(
    group: Group, prev: tuple[int, int], *entries: LogEntry, commit: int = 0, term: int = 3
) -> AppendEntriesResponse:
    """Send AppendEntries from "a" to "b" and return the response."""
    group.wire.clear()
    group.step(
        AppendEntries(
            sender="a",
            receiver="b",
            term=term,
            prev_log_index=prev[0],
            prev_log_term=prev[1],
            entries=entries,
            leader_commit=commit,
        )
    )
    (answer,) = group.wire
    assert isinstance(answer, AppendEntriesResponse)
    return answer


def test_entries_are_acknowledged_after_the_sync() -> None:
    """Paper, section 5.3 and figure 2."""
    group = group_with_leader()
    group.held = {"b"}
    group.propose("a", "x")
    group.deliver(between("a", "b"))
    assert not [m for m in group.wire if m.sender == "b"]
    group.restart("b")
    assert terms_of(group["b"]) == [1], "it was never promised"
    group.held = set()
    group.beat("a")
    group.beat("a")
    assert group.members["b"].commands == ["x"]


def test_a_follower_applies_only_what_it_has_synced() -> None:
    group = group_with_leader()
    group.held = {"b"}
    group.propose("a", "x")
    group.stabilize()
    group.stabilize()
    assert group["a"].commit_index == group["b"].commit_index == 2
    assert group.members["b"].commands == []
    group.persist("b")
    assert group.members["b"].commands == ["x"]


def test_a_late_sync_does_not_count_for_entries_replaced_meanwhile() -> None:
    """A newer leader replaces entries 2 to 5 while they are being synced."""
    group = Group("c")
    group.add("a", ABC)
    group.add("b", ABC, entries_of(1), HardState(2))
    group.held = {"b"}
    core = group["b"]
    for prev, entries, term in (
        ((1, 1), entries_of(2, 2, 2, 2, first=2), 2),
        ((1, 1), entries_of(3, 3, first=2), 3),
    ):
        group.step(
            AppendEntries(
                sender="a",
                receiver="b",
                term=term,
                prev_log_index=prev[0],
                prev_log_term=prev[1],
                entries=tuple(entries),
                leader_commit=1,
            )
        )
    group.persist("b", 1)
    assert core.log.persisted_index == 1
    assert group.members["b"].commands == ["1@1"]
    group.persist("b")
    assert core.log.persisted_index == 3


def test_entries_are_rejected_without_a_matching_previous_entry() -> None:
    """Paper, figure 2, AppendEntries rule 2."""
    answer = append(follower(1, 1), (3, 1), *entries_of(1, first=4))
    assert (answer.success, answer.rejected_index) == (False, 3)
    answer = append(follower(1, 1), (2, 2), *entries_of(2, first=3))
    assert (answer.success, answer.rejected_index) == (False, 2)


def test_followers_truncate_only_on_conflict() -> None:
    """Paper, figure 2, rule 3: a late message must not remove matching entries."""
    group = follower(1, 2, 2, 3)
    answer = append(group, (1, 1), *entries_of(2, first=2))
    assert terms_of(group["b"]) == [1, 2, 2, 3]
    assert answer.match_index == 2, "only the message's entries are known to match"
    append(group, (1, 1))
    assert terms_of(group["b"]) == [1, 2, 2, 3]


def test_a_conflicting_entry_and_all_after_it_are_truncated() -> None:
    """Paper, figure 2, rules 3 and 4; figure 7 (f)."""
    group = follower(1, 1, 1, 2, 2, 2)
    answer = append(group, (3, 1), *entries_of(3, 3, first=4))
    assert terms_of(group["b"]) == [1, 1, 1, 3, 3]
    assert answer.match_index == 5
    assert [entry.term for entry in group.members["b"].disk.entries] == [1, 1, 1, 3, 3]


def test_a_repeated_append_changes_nothing() -> None:
    """Paper, section 5.3: AppendEntries is idempotent."""
    group = follower(1)
    for _ in range(3):
        answer = append(group, (1, 1), *entries_of(3, 3, first=2), commit=1)
        assert (answer.success, answer.match_index) == (True, 3)
        assert terms_of(group["b"]) == [1, 3, 3]
        assert group["b"].commit_index == 1


def test_an_empty_append_does_not_commit_an_unmatched_tail() -> None:
    """Paper, figure 2, rule 5: min(leaderCommit, index of last *new* entry)."""
    group = follower(1, 2, 2)
    append(group, (1, 1), commit=3)
    assert group["b"].commit_index == 1
    assert group.members["b"].commands == ["1@1"]


@pytest.mark.parametrize("commit", [0, 1, 2])
def test_a_commit_index_is_rejected_without_a_matching_previous_entry(commit: int) -> None:
    """The leader learns that entries were lost."""
    group = follower(3, 3)
    group.step(
        AppendEntries(
            sender="a",
            receiver="b",
            term=3,
            prev_log_index=4,
            prev_log_term=3,
            entries=(),
            leader_commit=commit,
            quiet=True,
        )
    )
    (answer,) = group.wire
    assert isinstance(answer, AppendEntriesResponse)
    assert not answer.success
    assert group["b"].commit_index == 0


def test_a_heartbeat_commits_only_up_to_the_match_index() -> None:
    """The leader limits the commit index for each receiver."""
    group = Group("d")
    for name, terms in (("a", (1, 3)), ("b", (1, 2)), ("c", (1, 3))):
        group.add(name, ABC, entries_of(*terms), HardState(3))
    group.cut = {"b"}
    group.elect("a")
    assert group["a"].commit_index == 3
    group.cut = set()
    group.tick("a")
    group.deliver(lambda m: isinstance(m, Heartbeat) and m.receiver == "b")
    assert terms_of(group["b"])[:2] == [1, 2]
    assert group["b"].commit_index == 0


def test_a_committed_entry_is_never_truncated() -> None:
    """Paper, figure 3, leader completeness."""
    group = follower(1, 2)
    append(group, (2, 2), commit=2)
    answer = append(group, (0, 0), *entries_of(1))
    assert (answer.success, answer.match_index) == (True, 2)
    for previous, entries in ((0, 0), entries_of(3, 3)), ((2, 3), ()):
        with pytest.raises(
            InvariantViolated, match="b has committed entries that the leader lacks"
        ):
            append(group, previous, *entries)
    assert terms_of(group["b"]) == [1, 2]
    with pytest.raises(InvariantViolated, match="would drop entries committed up to 2"):
        group["b"].truncate(1)


def test_the_commit_index_never_decreases() -> None:
    """Paper, figure 2."""
    group = follower(1, 2)
    append(group, (2, 2), commit=2)
    append(group, (2, 2), commit=1)
    assert group["b"].commit_index == 2
    group.step(Heartbeat(sender="a", receiver="b", term=3, leader_commit=0, round=1))
    assert group["b"].commit_index == 2
