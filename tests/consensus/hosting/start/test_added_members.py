"""A member that an operator adds is a learner until it has caught up."""

import asyncio

import pytest

from consensus import ReadFailed
from consensus.engines.native.policy import MemberPolicy
from consensus.hosting.start import joining
from consensus.member.node import Node
from consensus.raft.messages import EntryKind
from consensus.types import Member
from tests.consensus.hosting.hosts import Hosts, addresses
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow


@pytest.fixture
def hosts(tmp_path):
    running = Hosts(tmp_path)
    running.start("a", addresses("a")).add("old")
    yield running
    running.stop()


def learners(replica):
    return {member.id for member in replica.list_members() if member.learner}


def test_a_member_that_never_starts_costs_no_quorum(hosts):
    hosts["a"].add_member("b", addresses("b")["b"])
    assert hosts.notes["a"].add("new") == 2
    hosts["a"].remove_member("b")
    assert [*hosts["a"].members()] == ["a"]


@pytest.mark.parametrize("learner", [False, True])
def test_a_ready_member_votes_unless_it_was_added_as_a_learner(hosts, learner):
    members = hosts["a"].add_member("b", addresses("b")["b"], learner=learner)
    assert learners(hosts["a"]) == {"b"}
    for _ in range(2):
        notes = hosts.start("b", members, join=True)
        hosts["b"].wait_ready()
        assert learners(hosts["b"]) == ({"b"} if learner else set())
        assert notes.all() == ["old"]
        hosts.stop("b")
    assert [member.context for member in hosts["a"].list_members()] == [b"", b""]


def test_a_promotion_continues_after_a_restart(hosts, monkeypatch):
    members = hosts["a"].add_member("b", addresses("b")["b"])
    with monkeypatch.context() as patch:
        patch.setattr(Node, "change_membership", lambda *_: asyncio.Event().wait())
        assert hosts.start("b", members, join=True).all() == ["old"]
        with pytest.raises(ReadFailed, match="not ready"):
            hosts["b"].wait_ready(0.2)
        hosts.stop("b")
    assert learners(hosts["a"]) == {"b"}
    hosts.start("b", members, join=True)
    hosts["b"].wait_ready()
    assert learners(hosts["b"]) == set()


def test_a_member_that_nobody_has_added_does_not_add_itself(hosts, monkeypatch):
    monkeypatch.setattr(joining, "READ_TIMEOUT_S", 0.1)
    hosts.start("b", hosts["a"].members() | addresses("b"), join=True)
    with pytest.raises(ReadFailed, match="has not joined"):
        hosts["b"].wait_ready(2)
    assert [*hosts["a"].members()] == ["a"]


def test_a_permanent_learner_stays_one_if_it_joins_through_an_address(hosts):
    members = hosts["a"].add_member("b", addresses("b")["b"], learner=True)
    notes = hosts.start("b", {"b": members["b"]}, join=members["a"])
    hosts["b"].wait_ready()
    assert notes.all() == ["old"]
    assert learners(hosts["a"]) == {"b"}


def test_a_promotion_is_repeated_if_a_new_leader_discards_it(hosts, monkeypatch):
    for name in "bc":
        hosts.start(name, addresses(name), join=hosts["a"].members()["a"])
        hosts[name].wait_ready()
    hosts["a"].transfer_leadership("a")
    members = hosts["a"].add_member("d", addresses("d")["d"])

    def hides_promotion(_, message):
        entries = getattr(message, "entries", ())
        is_promotion = any(entry.kind is EntryKind.CONFIGURATION for entry in entries)
        return is_promotion and message.receiver in "bc"

    hosts.notes["a"].add("the addition has reached a majority")
    wait_until_sync(lambda: all(learners(hosts[name]) for name in "bc"))
    with monkeypatch.context() as patch:
        patch.setattr(MemberPolicy, "may_send", lambda *sent: not hides_promotion(*sent))
        hosts.start("d", members, join=True)
        wait_until_sync(lambda: Member("d", members["d"]) in hosts["d"].list_members())
        hosts.stop("d", "a")
    hosts.notes["b"].add("under a new leader")
    hosts.start("d", members, join=True)
    assert "under a new leader" in hosts.notes["d"].all()
    hosts.start("a", {"a": members["a"]})
    wait_until_sync(lambda: not learners(hosts["b"]))
