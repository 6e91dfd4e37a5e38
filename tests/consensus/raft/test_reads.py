"""Linearizable reads (thesis, section 6.4)."""

from __future__ import annotations

import pytest

from consensus.raft import reads
from consensus.raft.messages import (
    AppendEntriesResponse,
    Heartbeat,
    HeartbeatResponse,
    Propose,
    ReadIndex,
)
from consensus.raft.ready import ReadState
from consensus.types import Role
from tests.consensus.raft.group import Group, between, group_with_leader, of_kind

TIMEOUT = 10


def with_command(voters: str = "abc") -> Group:
    """Return a group with leader "a" and one committed command."""
    group = group_with_leader(voters)
    group.propose("a", "x")
    group.stabilize()
    return group


def ask(group: Group, name: str, request: int = 1) -> bool:
    asked = group[name].read_index(request)
    group.run(name)
    return asked


def test_a_majority_of_heartbeat_responses_confirms_a_read() -> None:
    """Thesis, section 6.4, steps 1 to 3."""
    group = with_command("abcde")
    assert ask(group, "a")
    group.deliver(between("a", "b"))
    group.deliver(between("b", "a"))
    assert group.members["a"].reads == [], "two of five"
    group.deliver(between("a", "c"))
    group.deliver(between("c", "a"))
    assert group.members["a"].reads == [ReadState(1, group["a"].commit_index)]


def test_a_response_to_an_earlier_round_confirms_no_read() -> None:
    """Thesis, section 6.4: the round must begin after the read did."""
    group = with_command()
    group.tick("a")
    group.deliver(between("a"))
    late = [m for m in group.wire if isinstance(m, HeartbeatResponse)]
    group.wire.clear()
    ask(group, "a")
    for message in late:
        group.step(message)
    assert group.members["a"].reads == []
    group.stabilize()
    assert len(group.members["a"].reads) == 1


def test_reads_during_a_round_share_the_next_one() -> None:
    """Two rounds are enough for any number of reads."""
    group = with_command()
    ask(group, "a", 1)
    for request in range(2, 30):
        ask(group, "a", request)
    rounds = {m.round for m in group.wire if isinstance(m, Heartbeat)}
    assert len(rounds) == 1
    group.deliver()
    group.deliver(count=1)
    assert [read.request for read in group.members["a"].reads] == [1]
    rounds |= {m.round for m in group.wire if isinstance(m, Heartbeat)}
    assert len(rounds) == 2
    group.stabilize()
    assert [read.request for read in group.members["a"].reads] == list(range(1, 30))
    assert not any(isinstance(m, Heartbeat) for m in group.wire)


def test_the_next_heartbeat_replaces_a_lost_round() -> None:
    """Reads must not wait forever for a lost round."""
    group = with_command()
    ask(group, "a", 1)
    group.drop(of_kind(Heartbeat))
    ask(group, "a", 2)
    assert not group.wire
    group.beat("a")
    group.stabilize()
    assert [read.request for read in group.members["a"].reads] == [1, 2]


def test_append_entries_responses_confirm_no_read() -> None:
    """The requests may have been sent before the read."""
    group = with_command()
    ask(group, "a")
    group.drop(of_kind(Heartbeat))
    for peer in "bc":
        group.step(
            AppendEntriesResponse(sender=peer, receiver="a", term=1, success=True, match_index=2)
        )
    assert group.members["a"].reads == []


def test_read_index_waits_for_the_terms_first_commit() -> None:
    """Thesis, section 6.4, step 1: before that a leader does not know what is committed."""
    group = with_command()
    group.propose("a", "y")
    group.deliver(between("a", "b"))  # "b" has the entry, so it is committed
    group.deliver(between("b", "a"))
    assert group["a"].commit_index == 3
    group.wire.clear()
    group.cut = {"a"}
    group.win("b")
    committed_by_a = group["a"].commit_index
    assert group["b"].commit_index < committed_by_a
    ask(group, "b")
    for _ in range(3):
        group.tick("b")
        group.deliver(of_kind(Heartbeat))
        group.deliver(of_kind(HeartbeatResponse))
    assert group.members["b"].reads == []
    group.stabilize("b", "c")
    group.beat("b")
    (read,) = group.members["b"].reads
    assert read.index is not None
    assert read.index >= committed_by_a


def test_a_follower_gets_the_read_index_from_the_leader() -> None:
    """Thesis, section 6.4: so that followers can share the load."""
    group = with_command()
    assert ask(group, "c", 5)
    assert [type(m) for m in group.wire] == [ReadIndex]
    group.stabilize()
    assert group.members["c"].reads == [ReadState(5, 2)]


@pytest.mark.parametrize(
    ("voters", "sender", "confirmed"),
    [("abc", "c", True), ("abcd", "c", False), ("abc", "l", False)],
)
def test_a_request_needs_no_round_if_its_sender_completes_a_majority(voters, sender, confirmed):
    group = group_with_leader(voters, "l")
    ask(group, sender)
    group.deliver(between(sender, "a"))
    assert any(isinstance(m, Heartbeat) for m in group.wire) != confirmed
    group.deliver(between("a", sender))
    assert bool(group.members[sender].reads) == confirmed


def test_a_followers_request_waits_for_the_terms_first_commit() -> None:
    group = with_command()
    group.cut = {"a"}
    group.win("b")
    group.step(ReadIndex("c", "b", group["b"].term, 1))
    assert len(group["b"].waiting_reads) == 1


def test_a_followers_request_includes_an_early_commit() -> None:
    group = with_command()
    group.step(Propose("b", "a", 1, 1, (b"y",)))
    group.deliver(between("a", "b"))
    assert group["a"].commit_index < group["b"].commit_index
    ask(group, "c")
    group.deliver(between("c", "a"))
    group.stabilize()
    assert group.members["c"].reads == [ReadState(1, group["b"].commit_index)]


def test_no_read_without_a_known_leader() -> None:
    group = Group("abc")
    assert not ask(group, "a")
    assert not group.wire


def test_concurrent_reads_share_a_round() -> None:
    """Thesis, section 6.4: one round for any number of reads."""
    group = with_command()
    for request in range(100):
        group["a"].read_index(request)
    group.run("a")
    assert len([m for m in group.wire if isinstance(m, Heartbeat)]) == 2
    group.stabilize()
    assert [read.request for read in group.members["a"].reads] == list(range(100))


def test_reads_of_a_deposed_leader_fail() -> None:
    """Thesis, section 6.4."""
    group = with_command()
    group.cut = {"a"}
    group.elect("b")
    group.propose("b", "newer")
    group.stabilize("b", "c")
    ask(group, "a")
    group.stabilize()
    assert group.members["a"].reads == []
    group.cut = set()
    group.tick("a")
    group.stabilize()
    assert group["a"].role is Role.FOLLOWER
    assert group.members["a"].reads == [ReadState(1, None)]


def test_a_single_member_confirms_at_once() -> None:
    group = group_with_leader("a")
    ask(group, "a")
    assert group.members["a"].reads == [ReadState(1, 1)]


def test_learners_do_not_confirm_reads() -> None:
    """Thesis, section 4.2.1."""
    group = group_with_leader("abc", "l")
    ask(group, "a")
    group.deliver(between("a", "l"))
    group.deliver(between("l", "a"))
    assert group.members["a"].reads == []


def test_a_joint_configuration_needs_both_majorities_for_a_read() -> None:
    """Thesis, section 4.3: every decision of a joint configuration needs both."""
    group = group_with_leader("abc", outsiders="de")
    group["a"].change_membership("ade")
    group.run("a")
    group.drop()
    ask(group, "a")
    for peer in "de":
        group.deliver(between("a", peer))
        group.deliver(between(peer, "a"))
    assert group.members["a"].reads == []
    group.deliver(between("a", "b"))
    group.deliver(between("b", "a"))
    assert len(group.members["a"].reads) == 1


def test_waiting_reads_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reads, "READS_PENDING_MAX", 3)
    group = with_command()
    for request in range(5):
        group["a"].read_index(request)
    group.run("a")
    assert group.members["a"].reads == [ReadState(3, None), ReadState(4, None)]
