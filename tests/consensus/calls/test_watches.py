"""Watches never go back, and do not delay each other. Event streams end only for a reason."""

import asyncio
import time

import pytest

from consensus import (
    MethodMachine,
    Node,
    Replica,
    SyncClient,
    command,
    context,
    events,
    proxy,
    query,
    with_options,
)
from consensus.calls.member import polls, watches
from consensus.codec import InvalidValue
from consensus.engines.local import LocalEngine
from consensus.launcher.ports import free_addresses
from consensus.statemachine import SLICE_S
from tests.consensus.calls.ledger import Booking


class Dashboard(MethodMachine):
    def __init__(self):
        self.count = 0

    @command
    def add(self, cost_s: float = 0.0) -> int:
        self.read(cost_s)
        self.count += 1
        return self.count

    @command
    def ring(self) -> None:
        context.emit("ring")

    @query
    def read(self, cost_s: float = 0.0) -> int:
        ends_s = time.thread_time() + cost_s
        while time.thread_time() < ends_s:
            pass
        return self.count


async def test_an_expensive_watch_delays_only_itself(monkeypatch):
    monkeypatch.setattr(watches, "CHEAP_S", 0.1)
    async with Node(Dashboard(), LocalEngine()) as node:
        board = proxy(node, Dashboard, timeout_s=60)
        async with board.read.watch(0.11) as expensive, board.read.watch() as cheap:
            assert (await anext(expensive), await anext(cheap)) == (0, 0)
            await board.add.aio()
            with monkeypatch.context() as patched:
                patched.setattr(watches, "WATCH_TIME_SHARE", 1e-6)  # a pause of more than a day
                assert await expensive.get_async(60) == 1
            await board.add.aio()
            with pytest.raises(TimeoutError):
                await expensive.get_async(0)
            assert await cheap.get_async(60) == 2


async def test_a_cursor_covers_a_result_from_the_middle_of_a_batch():
    async with Node(Dashboard(), LocalEngine()) as node:
        first = (await node.propose(Dashboard.encode("add"), 60)).index
        add = proxy(node, Dashboard, timeout_s=60).add.aio
        batch = asyncio.gather(*(add(2 * SLICE_S) for _ in range(5)))
        poll, counts = polls.Poll("query", request=Dashboard.encode("read")), set()
        while not batch.done():
            (count,), (_, upper_bound, _) = await polls.Polls().answer(node, poll, 60)
            assert upper_bound >= first + count - 1
            counts.add(count)
            await asyncio.sleep(0)
        assert counts & {2, 3, 4, 5}


def test_a_restart_before_the_first_event_loses_nothing(tmp_path):
    peer, address = free_addresses(2)
    with SyncClient(address) as client:
        for method in "add", "ring":
            replica = Replica(peer, directory=tmp_path, client_address=address)
            replica.replicate(Dashboard())
            with replica:
                if method == "add":
                    rings = events(proxy(client, Dashboard, timeout_s=60))
                client.propose(Dashboard.encode(method), 60)  # it leaves no record of a call
                if method == "ring":
                    assert rings.get(60).value == "ring"


def test_events_of_unknown_classes_are_skipped(member):
    member.ledger.book("a")
    member.ledger.announce("text")
    former = type("Ledger", (MethodMachine,), {"__module__": "math"})  # it lacks Booking
    with SyncClient(member.address) as client:
        ledger = proxy(client, former, timeout_s=60)
        assert events(ledger, str, after=0).get(60).value == "text"
        everything = events(ledger, after=0)
        with pytest.raises(InvalidValue, match=Booking.__name__):
            everything.get(60)
        assert everything.get(60).value == "text"


def test_options_create_no_class(member):
    first, second = (with_options(member.ledger, idempotency_key=key) for key in "ab")
    assert type(first) is type(second) is type(member.ledger)
    assert [each.book("a") for each in (first, second, first)] == [1, 2, 1]
