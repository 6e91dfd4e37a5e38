"""Membership changes (thesis, chapter 4)."""

from __future__ import annotations

import random

import pytest

from consensus.errors import ChangeRefused, NotLeader, ProposalDropped
from consensus.raft.configuration import Configuration
from consensus.raft.core import Core
from consensus.raft.election import become_follower
from consensus.raft.messages import AppendEntries, EntryKind, LogEntry, TimeoutNow
from consensus.raft.ready import HardState
from consensus.types import Role
from tests.consensus.raft.group import (
    Group,
    between,
    entries_of,
    group_with_leader,
    of_kind,
    terms_of,
)


def change(group: Group, voters: str, learners: str = "", *, leader: str = "a") -> int:
    index = group[leader].change_membership(voters, learners)
    group.run(leader)
    return index


def settled(group: Group, leader: str = "a") -> None:
    for _ in range(3):
        group.beat(leader)


def configuration_entry(index: int, term: int, configuration: Configuration) -> LogEntry:
    return LogEntry(index, term, EntryKind.CONFIGURATION, configuration.encode())


def test_one_voter_is_added_in_one_step() -> None:
    """Thesis, section 4.1."""
    group = group_with_leader("abc", outsiders="d")
    change(group, "abcd")
    settled(group)
    assert all(group[name].configuration == Configuration.of("abcd") for name in "abcd")
    assert len(terms_of(group["a"])) == 2, "the no-op and one configuration"


def test_several_members_change_through_a_joint_configuration() -> None:
    """Thesis, section 4.3: the leader appends the final configuration by itself."""
    group = group_with_leader("abc", outsiders="de")
    first = change(group, "ade", "b")
    assert group["a"].configuration == Configuration(
        voters=("a", "d", "e"), voters_outgoing=("a", "b", "c"), learners_next=("b",)
    )
    settled(group)
    assert all(
        group[name].configuration == Configuration.of("ade", "b", removed="c") for name in "adeb"
    )
    assert group["a"].log.last_index == first + 1


def test_a_configuration_is_in_force_once_it_is_appended() -> None:
    """Thesis, section 4.1: this applies to the leader and to followers."""
    group = group_with_leader("abc", outsiders="d")
    change(group, "abcd")
    assert group["a"].configuration.voters == ("a", "b", "c", "d")
    group.deliver(between("a", "b"))
    assert group["b"].configuration.voters == ("a", "b", "c", "d")
    assert group["c"].configuration.voters == ("a", "b", "c")
    assert group["a"].commit_index == 1
    group.deliver(between("b", "a"))
    assert group["a"].commit_index == 1, "two of three are not a majority of four"


def test_a_truncated_configuration_is_undone() -> None:
    """Thesis, section 4.1: each server uses the latest configuration *in its log*."""
    group = group_with_leader("abc", outsiders="d")
    group.cut = {"a"}
    change(group, "abcd")
    assert group["a"].configuration.voters == ("a", "b", "c", "d")
    group.elect("b")
    group.cut = set()
    settled(group, "b")
    assert group["a"].configuration == Configuration.of("abc")


def test_truncation_undoes_several_configurations() -> None:
    """The configuration before both is in force again."""
    joint = Configuration.of("abc").change("ade")
    group = Group("c")
    entries = [
        *entries_of(1),
        configuration_entry(2, 1, joint),
        configuration_entry(3, 1, joint.leave_joint()),
    ]
    group.add("b", Configuration.of("abc"), entries, HardState(1))
    assert group["b"].configuration == Configuration.of("ade", removed="bc")
    group.add("a", Configuration.of("abc"))
    group.step(
        AppendEntries(
            sender="a",
            receiver="b",
            term=2,
            prev_log_index=1,
            prev_log_term=1,
            entries=tuple(entries_of(2, first=2)),
            leader_commit=1,
        )
    )
    assert group["b"].configuration == Configuration.of("abc")


def test_a_restart_finds_the_configuration_in_force() -> None:
    """It may be uncommitted, or in the snapshot."""
    group = group_with_leader("abc", outsiders="d")
    change(group, "abcd")
    group.deliver(between("a", "b"))
    group.restart("b")
    assert group["b"].configuration.voters == ("a", "b", "c", "d")
    settled(group)
    meta = group["a"].compact(group["a"].applied_index)
    assert meta.configuration == Configuration.of("abcd")
    disk = group.members["a"].disk
    disk.snapshot, disk.entries = meta, []
    group.restart("a")
    assert group["a"].configuration == Configuration.of("abcd")


def test_a_snapshot_has_the_configuration_at_its_index() -> None:
    """Thesis, section 5.1: a later one may still be undone."""
    group = group_with_leader("abc", outsiders="d")
    group.propose("a", "x")
    group.stabilize()
    change(group, "abcd")
    meta = group["a"].compact(2)
    assert meta.configuration == Configuration.of("abc")
    assert group["a"].configuration == Configuration.of("abcd")


def test_one_change_at_a_time() -> None:
    """Thesis, section 4.1."""
    group = group_with_leader("abc", outsiders="de")
    change(group, "abcd")
    with pytest.raises(ProposalDropped, match="not committed yet"):
        change(group, "abcde")
    settled(group)
    change(group, "abcde")


def test_no_change_before_an_entry_of_the_leaders_own_term_is_committed() -> None:
    """Otherwise the majorities of two leaders' changes may not overlap (raft-dev, 2015)."""
    group = Group("abcd")
    group.win("a")
    assert group["a"].commit_index == 0
    with pytest.raises(ProposalDropped, match="has not committed an entry of its term"):
        change(group, "abc")
    group.stabilize()
    change(group, "abc")


def test_impossible_changes_are_refused() -> None:
    group = group_with_leader()
    with pytest.raises(ChangeRefused, match="at least one voter"):
        change(group, "")
    with pytest.raises(ChangeRefused, match="both"):
        change(group, "abc", "a")
    with pytest.raises(NotLeader):
        change(group, "ab", leader="b")


def test_a_joint_configuration_needs_both_majorities() -> None:
    """Thesis, section 4.3: for commitment and for elections."""
    group = group_with_leader("abc", outsiders="def")
    group.cut = {"b", "c"}
    change(group, "def")
    settled(group)
    assert group["a"].commit_index == 1, "all the new ones and one of the old are not enough"
    group.cut = {"d", "e", "f"}
    become_follower(group["a"], 1, None)
    with pytest.raises(AssertionError, match="did not win"):
        group.elect("a")
    group.cut = {"c", "f"}
    group.elect("a")
    group.cut = set()
    group.beat("a")


def test_a_new_leader_completes_a_joint_change() -> None:
    """Thesis, section 4.3."""
    group = group_with_leader("abc", outsiders="d")
    change(group, "bd", "")
    group.deliver(between("a"))
    group.cut = {"a"}
    group.wire.clear()
    assert group["b"].configuration.joint
    become_follower(group["d"], 1, None)
    group.cut = set()
    group.elect("b")
    settled(group, "b")
    assert group["b"].configuration == Configuration.of("bd", removed="ac")
    assert group["d"].configuration == Configuration.of("bd", removed="ac")


def test_a_removed_leader_steps_down_once_its_removal_is_committed() -> None:
    """Thesis, section 4.2.2. It asks another voter to campaign at once."""
    group = group_with_leader()
    change(group, "bc")
    assert group["a"].is_leader, "it leads until the change is committed"
    group.deliver(between("a", "b"))
    group.deliver(between("b", "a"))
    assert group["a"].is_leader, "its own copy does not count any more: one of two has it"
    group.deliver(between("a", "c"))
    group.deliver(between("c", "a"))
    assert group["a"].role is Role.FOLLOWER
    assert [m.receiver for m in group.wire if isinstance(m, TimeoutNow)] != []
    group.stabilize()
    assert group["b"].is_leader or group["c"].is_leader
    group.tick("a", 100)
    assert group["a"].role is Role.FOLLOWER, "it does not campaign"


def test_the_leader_of_two_members_can_be_removed() -> None:
    """The removed leader's last message may be lost."""
    group = group_with_leader("ab")
    change(group, "b")
    group.deliver(between("a", "b"))
    group.deliver(between("b", "a"))
    group.cut = {"a"}
    group.drop()
    group.elect("b")
    group.propose("b", "x")
    group.stabilize("b")
    assert group.members["b"].commands == ["x"]


@pytest.mark.parametrize("learners", ["", "a"], ids=["removed", "demoted"])
def test_a_member_campaigns_until_its_removal_is_committed(learners: str) -> None:
    """Thesis, section 4.2.2. Only its log can win, and the remaining voter needs its vote."""
    group = group_with_leader("ab")
    change(group, "b", learners)
    group.drop()
    group.restart("a")
    assert not group["a"].configuration.is_voter("a")
    for _ in range(60):
        for name in "ab":
            group.tick(name)
        group.stabilize()
    assert group["b"].is_leader
    removed = set("a") - set(learners)
    assert group["b"].configuration == Configuration.of("b", learners, removed=removed)
    group.propose("b", "x")
    group.stabilize()
    assert group.members["b"].commands == ["x"]


def test_a_removed_member_cannot_depose_the_leader() -> None:
    """Thesis, section 4.2.3."""
    for pre_vote in (True, False):
        group = group_with_leader("abcd", settings={"pre_vote": pre_vote})
        group.cut = {"d"}
        change(group, "abc")
        settled(group)
        group.cut = set()
        term = group["a"].term
        for _ in range(60):
            group.tick("d")
            group.tick("b")
            group.tick("c")
            group.beat("a")
        assert group["a"].is_leader
        assert {group[name].term for name in "abc"} == {term}


def test_a_removed_member_learns_of_its_removal() -> None:
    group = group_with_leader()
    change(group, "ab")
    group.stabilize()
    assert "c" not in group["a"].progress
    assert group["c"].configuration == Configuration.of("ab", removed="c")
    group.wire.clear()
    group.tick("a")
    assert {m.receiver for m in group.wire} == {"b"}


def test_learners_receive_the_log_and_do_not_count() -> None:
    """Thesis, section 4.2.1."""
    group = group_with_leader("abc", "lm")
    group.cut = {"b", "c"}
    group.propose("a", "x")
    group.stabilize("a", "l", "m")
    assert terms_of(group["l"]) == terms_of(group["a"])
    assert group["a"].commit_index == 1
    group.tick("a", 30)
    assert not group["a"].is_leader, "a learner's answers hold up no leader"


def test_a_promoted_learner_counts() -> None:
    """Thesis, section 4.2.1: catch up first, vote afterwards."""
    group = group_with_leader("ab", "l")
    group.propose("a", "x")
    group.stabilize()
    change(group, "abl")
    settled(group)
    group.cut = {"b"}
    group.propose("a", "y")
    group.stabilize("a", "l")
    assert group.members["l"].commands == ["x", "y"]


def test_a_member_votes_before_it_has_the_configuration_that_adds_it() -> None:
    """Thesis, section 4.2.1: servers vote for candidates outside their own configuration."""
    group = group_with_leader("abc", outsiders="d", settings={"pre_vote": False})
    change(group, "abcd")
    group.deliver(between("a", "b"))
    group.wire.clear()
    group.cut = {"a"}
    become_follower(group["d"], 1, None)
    group.elect("b")
    assert group["d"].voted_for == "b"


def test_a_joint_change_waits_for_the_end_of_a_transfer() -> None:
    group = group_with_leader("abc", outsiders="de")
    change(group, "ade")
    group["a"].transfer_leadership("c")
    group.run("a")
    group.drop(of_kind(TimeoutNow))
    for _ in range(14):
        group.tick("a")
        group.drop(of_kind(TimeoutNow))
        group.stabilize("a", "b", "d", "e")
    assert group["a"].configuration == Configuration.of("ade", removed="bc")


def next_members(core: Core, prng: random.Random, names: str) -> tuple[str, str]:
    """Return random voters and learners that the configuration can change to."""
    now = core.configuration
    fresh = sorted(set(names) - set(now.members) - set(now.removed))
    voters = set(now.voters) | set(prng.sample(fresh, min(len(fresh), prng.choice((0, 1, 2)))))
    demoted = set(prng.sample(sorted(voters), min(len(voters) - 1, prng.choice((0, 1, 2)))))
    learners = {node for node in (*demoted, *now.learners) if prng.random() < 0.8}
    promoted = {node for node in learners - demoted if prng.random() < 0.5}
    voters = voters - demoted | promoted
    return "".join(sorted(voters)), "".join(sorted(learners - voters))


@pytest.mark.slow
def test_random_membership_changes_keep_one_order_of_commands() -> None:
    """Changes, lost messages, elections and restarts are random."""
    changes = 0
    for seed in range(30):
        prng = random.Random(seed)
        names = "abcdefghij"
        group = Group("abc", outsiders="defghij", seed=seed)
        leaders: dict[int, str] = {}
        for number in range(300):
            name = prng.choice(names)
            group.tick(name, prng.choice((1, 2, 8)))
            core = group[name]
            if core.is_leader:
                leaders.setdefault(core.term, name)
                assert leaders[core.term] == name
                try:
                    group.propose(name, f"{number}")
                    if prng.random() < 0.3:
                        change(group, *next_members(core, prng, names), leader=name)
                        changes += 1
                except ProposalDropped:
                    pass
            if prng.random() < 0.03:
                group.restart(name)
            messages = list(group.wire)
            prng.shuffle(messages)
            group.wire.clear()
            for message in messages:
                if prng.random() < 0.85:
                    group.step(message)
        longest = max((group.members[name].applied for name in names), key=len)
        for name in names:
            applied = group.members[name].applied
            assert applied == longest[: len(applied)], f"seed {seed}: {name} applied another order"
    assert changes > 100, f"{changes} changes in all: these seeds show little"
