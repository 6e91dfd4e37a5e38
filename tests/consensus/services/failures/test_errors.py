"""The members decide together about an error that may depend on the member."""

import asyncio
import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from consensus import (
    CommandFailed,
    GroupUnhealthy,
    InvalidCommand,
    Node,
    ProposalDropped,
    ReadFailed,
    proxy,
    with_options,
)
from consensus.engines.local import LocalEngine
from consensus.services.failures.votes import Vote
from consensus.testing.machines import RecordingMachine
from tests.consensus.hosting.conftest import hosts as hosts
from tests.consensus.hosting.hosts import addresses
from tests.consensus.services.failures.machines import WEAK, Shelf, Table

DEEP = "[" * 500_000
slow = pytest.mark.slow


@pytest.mark.parametrize("names", ["a", "abc"])
@pytest.mark.slow_variants
def test_an_error_of_all_members_reaches_the_caller(members, names):
    group = members(Shelf, size=len(names))
    shelf, term = group.proxies["a"], group["a"].status().engine.term
    shelf.add("before")
    with pytest.raises(RecursionError) as raised:
        shelf.parse(DEEP)
    assert isinstance(raised.value, CommandFailed)
    assert shelf.add("after") == 2
    assert group.states() == [["before", "after"]] * len(names)
    assert group["a"].status().engine.term == term


async def test_a_node_without_a_host_or_a_disk_decides_too():
    async with Node(Shelf(), LocalEngine()) as node:
        with pytest.raises(RecursionError):
            await proxy(node, Shelf).parse.aio(DEEP)
        assert await proxy(node, Shelf).add.aio("after") == 1


@slow
def test_members_on_pysyncobj_decide_too(hosts):
    hosts.start_all(addresses("abc"), machine=Shelf, engine="pysyncobj")
    with pytest.raises(RecursionError):
        hosts.notes["a"].parse(DEEP)
    assert hosts.notes["b"].add("after") == 1


def test_an_error_that_the_command_has_handled_needs_no_vote(members):
    group = members(Shelf)
    group.stop("c")
    with pytest.raises(ValueError, match="not a document"):
        group.proxies["a"].parse_or_refuse(DEEP)


async def test_no_caller_can_send_a_vote():
    async with Node(RecordingMachine(), LocalEngine()) as node:
        with pytest.raises(InvalidCommand, match="no command may begin"):
            await node.propose(Vote(1, "a", "skipped", skips=1).encode())


@slow
@pytest.mark.parametrize("machine", [Shelf, Table])
@pytest.mark.parametrize("weak", ["a", "b", "ab", "bc"])
def test_a_command_stands_if_one_member_has_applied_it(members, machine, weak):
    group = members(machine)
    WEAK.update(dict.fromkeys(weak, 1))
    group.proxies["a"].add_many(3)
    assert group.states() == [[0, 1, 2]] * 3
    group.stop(crash=True)
    group.start()
    assert group.states() == [[0, 1, 2]] * 3


@slow
@pytest.mark.parametrize(("machine", "left"), [(Shelf, [0, 1]), (Table, [])])
def test_members_that_fail_differently_take_one_state(members, machine, left):
    group = members(machine)
    WEAK.update(a=1, b=2, c=2)
    with pytest.raises(MemoryError):
        group.proxies["a"].add_many(3)
    assert group.states() == [left] * 3


@slow
@pytest.mark.parametrize("machine", [Shelf, Table])
def test_a_failed_command_stays_failed_in_a_replay_with_more_memory(members, machine, monkeypatch):
    async def keep_the_log(self, index):
        pass

    monkeypatch.setattr("consensus.services.failures.resolver.Resolver._save_state", keep_the_log)
    group = members(machine)
    WEAK.update(a=0, b=0, c=0)
    with pytest.raises(MemoryError):
        with_options(group.proxies["a"], idempotency_key="k").add_many(3)
    group.proxies["a"].add("after")
    group.stop(crash=True)
    WEAK.clear()
    group.start()
    with pytest.raises(MemoryError):
        with_options(group.proxies["b"], idempotency_key="k").add_many(3)
    assert group.states() == [["after"]] * 3


@slow
def test_an_acknowledged_command_is_not_discarded_by_a_replay_with_less_memory(members):
    group = members(Shelf)
    group.proxies["a"].add_many(3)
    group.stop(crash=True)
    WEAK.update(a=1, b=1, c=1)
    group.start()
    group.wait_paused(1, "a, b, c may have applied it before a restart")
    del WEAK["b"]
    group.stop("b")
    group.start("b")
    assert group.states() == [[0, 1, 2]] * 3


@slow
@pytest.mark.parametrize("restart", [False, True])
def test_the_group_waits_for_a_member_that_is_down(members, restart):
    group = members(Shelf)
    group.proxies["a"].add("before")
    group.stop("c")
    index = group.send("a", "parse", DEEP)
    if restart:
        group.stop(crash=True)
        group.start("a", "b")
    group.wait_paused(index, "c may have applied it and did not answer")
    with pytest.raises(ProposalDropped, match=f"raftyard skip {index}"):
        with_options(group.proxies["b"], timeout_s=0.5).add("refused")
    with pytest.raises(ReadFailed, match="paused"):
        with_options(group.proxies["b"], timeout_s=0.5, consistency="serializable").read()
    group.start("c")
    assert group.states() == [["before"]] * 3


@slow
def test_a_member_that_joins_during_the_vote_abstains(members):
    group = members(Shelf)
    group.proxies["a"].add("before")
    group.add_learner("d")
    index = group.send("a", "parse", DEEP)
    group.wait_paused(index, "d may have applied it and did not answer")
    group.start("d")
    assert group.states() == [["before"]] * 4


@slow
def test_failures_of_concurrent_calls_in_several_machines(members):
    """Members batch the commands differently, and some need a state while others are paused."""
    group = members(Shelf, Table)
    WEAK.update(a=1, b=2, c=2)

    async def calls(name):
        waiting = [
            call
            for number in range(4)
            for machine in group.callers[name]
            for call in (machine.add.aio(f"{name}{number}"), machine.add_many.aio(3))
        ]
        return await asyncio.gather(*waiting, return_exceptions=True)

    with ThreadPoolExecutor() as pool:
        for outcomes in pool.map(lambda name: asyncio.run(calls(name)), "abc"):
            assert [isinstance(each, Exception) for each in outcomes] == [False, True] * 8
            assert all(isinstance(each, MemoryError) for each in outcomes[1::2])
    shelves = group.states()
    assert shelves[0] == shelves[1] == shelves[2]
    expected = sorted(f"{name}{number}" for name in "abc" for number in range(4))
    assert sorted(item for item in shelves[0] if isinstance(item, str)) == expected
    assert [sorted(group.callers[name][1].read()) for name in "abc"] == [expected] * 3


def fail_together(group, weak):
    """Send calls at once, each of which fails on some members; return the items that remain."""

    async def calls():
        shelf = with_options(group.proxies["a"], timeout_s=60)
        waiting = [shelf.add_except_on.aio(str(item), each) for item, each in enumerate(weak)]
        return await asyncio.gather(*waiting, return_exceptions=True)

    outcomes = asyncio.run(calls())
    assert all(each is None or isinstance(each, MemoryError) for each in outcomes), outcomes
    return [str(item) for item, outcome in enumerate(outcomes) if outcome is None]


@slow
@pytest.mark.parametrize("weak", [["c", "abc"], ["bc", "a"], ["a", "b", "c"], ["ab", "bc", "ac"]])
def test_a_paused_member_answers_the_vote_about_an_earlier_command(members, weak):
    group = members(Shelf)
    items = fail_together(group, weak)
    assert items[0] == "0"
    assert group.states() == [items] * 3


@slow
@pytest.mark.parametrize("seed", range(3))
def test_any_members_fail_at_any_of_several_commands(members, seed):
    group = members(Shelf)
    weak = random.Random(seed).choices(["", "a", "b", "c", "ab", "ac", "bc", "abc"], k=8)
    items = fail_together(group, weak)
    assert group.states() == [items] * 3


@slow
def test_the_only_member_that_has_applied_a_command_is_not_rebuilt(members, monkeypatch):
    async def lost(self, index):
        pass

    group = members(Shelf)
    group["a"].transfer_leadership("b")
    with monkeypatch.context() as patch:
        patch.setattr("consensus.services.failures.voter.Voter._vote_applied", lost)
        group.proxies["a"].add_except_on("acknowledged", "bc")
        group.wait_paused(1, names="bc")
        with pytest.raises(GroupUnhealthy, match="leader does not have the latest state"):
            group["a"].rebuild(2)
    group.stop("b")
    group.start("b")  # repeats its vote
    assert group.states() == [["acknowledged"]] * 3
