"""Log replication: one log on all members (paper, 5.3), pipelining (thesis, 10.2.1)."""

from __future__ import annotations

import random

import pytest

from consensus.raft.configuration import Configuration
from consensus.raft.election import become_follower
from consensus.raft.messages import (
    AppendEntries,
)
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

ABC = Configuration.of("abc")


def test_all_members_apply_the_same_commands_in_the_same_order() -> None:
    """Paper, section 5.3."""
    group = group_with_leader()
    group.propose("a", "x", "y")
    group.propose("a", "z")
    group.stabilize()
    assert all(group.members[name].commands == ["x", "y", "z"] for name in "abc")


def test_entries_of_several_callers_share_a_message() -> None:
    """The message has the entries of both callers and the new commit index."""
    group = group_with_leader()
    group.propose("a", "x")
    group.deliver(between("a", "b"))
    (answer,) = [m for m in group.wire if m.sender == "b"]
    group.wire.clear()
    core = group["a"]
    core.propose([b"y"])
    core.step(answer)
    core.propose([b"z"])
    group.run("a")
    to_b = [m for m in group.wire if isinstance(m, AppendEntries) and m.receiver == "b"]
    assert [[entry.data for entry in m.entries] for m in to_b] == [[b"y", b"z"]]
    assert to_b[0].leader_commit == 2


def test_a_new_commit_index_is_sent_at_once_and_not_answered() -> None:
    """The followers' callers wait for it, and the leader needs no response."""
    group = group_with_leader()
    group.propose("a", "x")
    group.deliver(between("a"))
    group.deliver()
    sent = [m for m in group.wire if isinstance(m, AppendEntries)]
    assert [(m.receiver, m.leader_commit, m.quiet) for m in sent] == [
        ("b", 2, True),
        ("c", 2, True),
    ]
    group.deliver(of_kind(AppendEntries))
    assert not group.wire
    assert group["b"].commit_index == group["c"].commit_index == 2


def test_a_heartbeat_repeats_a_lost_commit_index() -> None:
    """A commit index alone is sent once."""
    group = group_with_leader()
    group.propose("a", "x")
    group.deliver(between("a"))
    group.deliver()
    group.drop(of_kind(AppendEntries))
    assert group["b"].commit_index < 2
    group.beat("a")
    group.stabilize()
    assert group["b"].commit_index == group["c"].commit_index == 2


def test_messages_in_flight_are_limited() -> None:
    """Thesis, section 10.2.1, pipelining; the bounds of ``CoreConfig``."""
    settings = {"message_bytes_max": 1, "inflight_messages_max": 4}
    group = group_with_leader("abc", settings=settings)
    for number in range(10):
        group.propose("a", str(number))
    to_b = [m for m in group.wire if isinstance(m, AppendEntries) and m.receiver == "b"]
    assert len(to_b) == 4
    group.stabilize()
    assert group.members["b"].commands == [str(number) for number in range(10)]


@pytest.mark.parametrize("bound", ["messages", "bytes"])
def test_replication_continues_after_everything_in_flight_was_lost(bound: str) -> None:
    """Whichever limit pauses a member, a heartbeat response allows the next message."""
    settings = {"message_bytes_max": 10, "inflight_messages_max": 2, "inflight_bytes_max": 1 << 20}
    if bound == "bytes":
        settings = {"message_bytes_max": 10, "inflight_bytes_max": 20}
    group = group_with_leader("abc", settings=settings)
    for _ in range(4):
        group.propose("a", "x" * 10)
    group.drop()
    for _ in range(6):
        group.beat("a")
    assert all(len(group.members[name].commands) == 4 for name in "abc")


@pytest.mark.slow
def test_all_members_have_one_log_after_lost_repeated_and_reordered_messages() -> None:
    """Messages are lost, repeated and reordered at random, and later no more."""
    for seed in range(15):
        prng = random.Random(seed)
        group = Group("abc", seed=seed, settings={"message_bytes_max": 20})
        group.elect("a")
        for number in range(120):
            if group["a"].is_leader:
                group.propose("a", f"{seed}-{number}")
            group.tick("a")
            messages = list(group.wire)
            prng.shuffle(messages)
            group.wire.clear()
            for message in messages:
                for _ in range(prng.choice((0, 1, 1, 1, 2))):
                    group.step(message)
        for _ in range(5):
            group.beat("a")
        assert group["a"].is_leader
        applied = group.members["a"].commands
        assert len(applied) == 120
        assert all(group.members[name].commands == applied for name in "bc")


FIGURE_7 = {
    "a": (1, 1, 1, 4, 4, 5, 5, 6, 6),
    "b": (1, 1, 1, 4),
    "c": (1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6),
    "d": (1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7),
    "e": (1, 1, 1, 4, 4, 4, 4),
    "f": (1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3),
}


@pytest.mark.parametrize("name", sorted(FIGURE_7))
def test_every_follower_of_figure_7_ends_with_the_leaders_log(name: str) -> None:
    """Paper, section 5.3 and figure 7."""
    leader = (1, 1, 1, 4, 4, 5, 5, 6, 6, 6)
    members = Configuration.of(("leader", "other", name))
    group = Group(())
    group.add("leader", members, entries_of(*leader), HardState(7))
    group.add("other", members, entries_of(*leader), HardState(7))
    group.add(name, members, entries_of(*FIGURE_7[name]), HardState(7))
    group.cut = {name}
    group.elect("leader")
    group.cut = set()
    group.beat("leader")
    group.beat("leader")
    assert terms_of(group[name]) == [*leader, 8]
    assert group.members[name].commands == group.members["leader"].commands


@pytest.mark.parametrize(
    ("theirs", "ours"),
    [
        pytest.param((2,) * 10_000, (3,) * 10_000, id="one other term"),
        pytest.param(
            tuple(term for term in range(2, 12) for _ in range(1_000)),
            (50,) * 10_000,
            id="ten other terms",
        ),
        pytest.param((), (3,) * 10_000, id="nothing"),
        pytest.param((2,) * 10_000, (), id="too much"),
    ],
)
@pytest.mark.slow_variants
def test_ten_thousand_divergent_entries_are_repaired_in_three_round_trips(
    theirs: tuple[int, ...], ours: tuple[int, ...]
) -> None:
    """Paper, section 5.3: both sides skip whole terms."""
    common = (1,) * 100
    group = Group(())
    for name, terms in (("a", common + ours), ("b", common + theirs), ("c", common + ours)):
        group.add(name, ABC, entries_of(*terms), HardState(60))
    group.cut = {"b"}
    group.elect("a")
    group.cut = set()
    become_follower(group["b"], group["a"].term, "a")
    group.tick("a")
    for _ in range(3):
        group.deliver(between("a", "b"))
        group.deliver(between("b", "a"))
        if terms_of(group["b"]) == terms_of(group["a"]):
            break
    else:
        pytest.fail("not repaired in three round trips")
    assert group["a"].progress["b"].match_index == group["a"].log.last_index


@pytest.mark.parametrize("seed", range(40))
def test_random_logs_become_equal(seed: int) -> None:
    """Paper, figure 3, log matching: random logs with a common beginning, bounded messages."""
    prng = random.Random(seed)

    def tail(terms: range) -> tuple[int, ...]:
        return tuple(sorted(prng.choices(terms, k=prng.randrange(30))))

    common = tuple(sorted(prng.choices(range(1, 4), k=prng.randrange(10))))
    group = Group((), settings={"message_bytes_max": prng.choice((1, 20, 10_000))})
    ours = common + tail(range(4, 16, 2))  # a term has one leader: no tail shares one with another
    for name, terms in (("a", ours), ("b", common + tail(range(5, 16, 2))), ("c", ours)):
        group.add(name, ABC, entries_of(*terms), HardState(15))
    group.cut = {"b"}
    group.elect("a")
    group.cut = set()
    group.beat("a")
    group.beat("a")
    assert terms_of(group["b"]) == terms_of(group["a"])
    assert group.members["b"].commands == group.members["a"].commands


def test_a_restart_of_all_members_loses_no_acknowledged_entry() -> None:
    """Paper, figure 2."""
    group = group_with_leader()
    group.propose("a", "x", "y")
    group.stabilize()
    for name in "abc":
        group.restart(name)
    assert all(group[name].role is Role.FOLLOWER for name in "abc")
    group.elect("b")
    group.beat("b")
    assert all(group.members[name].commands == ["x", "y"] for name in "abc")
