"""Calls and watches leave a member that cannot serve them."""

import asyncio
import contextlib

import pytest

from consensus import Client, ConsensusError, proxy
from consensus.launcher.ports import free_addresses
from consensus.problems import Code
from consensus.testing import ReplicaGroup
from tests.balancers import Relays
from tests.consensus.calls.ledger import Ledger
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

WAIT_S = 90


def cut_off(group):
    group.partition("c")
    return "c"


def removed(group):
    group.replicas["a"].remove_member("c")
    return "c"


def halted(group):
    async def halt(node):
        node.halt("the disk is full")

    group.replicas["c"]._run(halt)
    return "c"


def starting(group):
    group.stop("c")
    group.partition("c")
    group.start("c", wait=False)
    return "c"


def joining(group):
    group.join("d", wait=False)
    group.partition("d")
    return "d"


def learner(group):
    group.join("d", wait=False)
    wait_until_sync(
        lambda: "it stays a learner" in str(group.replicas["d"].status().problems), WAIT_S
    )
    return "d"


def refuse_promotion(name):
    raise ConsensusError("it stays a learner")


def stopped(group):
    group.stop("c")
    return "c"


async def use(bad, good):
    async def first_call(call):
        async with Client([bad, good]) as client:
            return await call(proxy(client, Ledger, timeout_s=WAIT_S))

    async def watch(ledger):
        async with ledger.balance.watch("a") as balances:
            while await anext(balances) != 1:
                pass

    async def fail_over():
        async with Client([first, bad, good]) as client:
            ledger = proxy(client, Ledger, timeout_s=WAIT_S)
            async with ledger.balance.watch("b") as balances:
                assert await anext(balances) == 0
                relays.close()
                assert await ledger.book.aio("b") == 1
                assert await anext(balances) == 1

    (first,) = free_addresses(1)
    with contextlib.closing(Relays()) as relays:
        relays.add(first, good)
        async with asyncio.timeout(2 * WAIT_S):
            booked, read, *_ = await asyncio.gather(
                first_call(lambda ledger: ledger.book.aio("a")),
                first_call(lambda ledger: ledger.balance.aio("earlier")),
                first_call(watch),
                fail_over(),
            )
    assert (booked, read) == (1, 1)


@pytest.mark.parametrize("state", [cut_off, removed, halted, starting, joining, learner, stopped])
def test_calls_and_watches_go_to_another_member(state, monkeypatch):
    monkeypatch.setattr("consensus.hosting.start.joining.PromoteMember", refuse_promotion)
    with ReplicaGroup(Ledger, ports=True, timeout_s=WAIT_S) as group:
        for account in ("a", "b"):
            group.proxy(Ledger).book(account, 0)
        wait_until_sync(lambda: all(it.health().ready for it in group.replicas.values()), WAIT_S)
        bad = state(group)
        proxy(group.client("a"), Ledger, timeout_s=WAIT_S).book("earlier")
        asyncio.run(use(group.client_address(bad), group.client_address("a")))
        group.stop(bad, crash=True)
        expected = {halted: Code.OTHER, joining: Code.NOT_JOINED, learner: Code.NOT_JOINED}
        assert {problem.code for problem in group.problems()} <= {expected.get(state)}
