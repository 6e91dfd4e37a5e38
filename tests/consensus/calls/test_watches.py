"""Watches never go back, and do not delay each other. Event streams end only for a reason."""

import time

import pytest

from consensus import MethodMachine, Node, command, context, proxy, query, with_options
from consensus.calls import polls
from consensus.engines.local import LocalEngine


class Dashboard(MethodMachine):
    def __init__(self):
        self.count = 0

    @command
    def add(self) -> int:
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
    monkeypatch.setattr(polls, "CHEAP_S", 0.1)
    async with Node(Dashboard(), LocalEngine()) as node:
        board = proxy(node, Dashboard, timeout_s=60)
        async with board.read.watch(0.11) as expensive, board.read.watch() as cheap:
            assert (await anext(expensive), await anext(cheap)) == (0, 0)
            await board.add.aio()
            with monkeypatch.context() as patched:
                patched.setattr(polls, "WATCH_TIME_SHARE", 1e-6)  # a pause of more than a day
                assert await expensive.get_async(60) == 1
            await board.add.aio()
            with pytest.raises(TimeoutError):
                await expensive.get_async(0)
            assert await cheap.get_async(60) == 2


def test_options_create_no_class(member):
    first, second = (with_options(member.ledger, idempotency_key=key) for key in "ab")
    assert type(first) is type(second) is type(member.ledger)
    assert [each.book("a") for each in (first, second, first)] == [1, 2, 1]
