"""Large calls, results and states leave the event loop free, and watches of tables sleep."""

from __future__ import annotations

import asyncio
import contextlib
import json
import threading
from collections import Counter
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus import (
    MethodMachine,
    Node,
    command,
    context,
    proxy,
    query,
    register_type,
    with_options,
)
from consensus.codec import Table, pieces
from consensus.engines.local import LocalEngine
from consensus.machines.queries import table_watches
from tests.waiting import wait_until

RUNS: Counter[Any] = Counter()


class Probe:
    """Records the threads that encode and decode it, and blocks them until ``gate`` is set."""

    threads: set[int] = set()  # noqa: RUF012
    gate = threading.Event()

    @staticmethod
    def visit(result: Any) -> Any:
        Probe.threads.add(threading.get_ident())
        assert Probe.gate.wait(60)
        return result

    def __deepcopy__(self, _: Any) -> Probe:
        return self.visit(Probe())


register_type(Probe, lambda _: 0, lambda _: Probe.visit(Probe()), name="LargeValueProbe")


class Store(MethodMachine):
    def __init__(self) -> None:
        self.items: list[Any] = []

    @command
    def add(self, items: list[Any]) -> int:
        self.items += items
        return len(self.items)

    @command
    def take(self) -> list[Any]:
        return self.items

    @query
    def read(self) -> list[Any]:
        return self.items

    @query
    def count(self) -> int:
        return len(self.items)


@pytest.fixture
def probe() -> Probe:
    Probe.gate.set()
    Store._raftyard_methods.codec.dumps(Probe())  # the first value is also decoded
    Probe.threads.clear()
    return Probe()


@pytest.mark.parametrize("key", [None, "key"])
async def test_a_large_call_is_decoded_outside_the_loop_and_keeps_its_place(
    probe: Probe, key: str | None
) -> None:
    async with Node(Store(), LocalEngine()) as node:
        add = with_options(proxy(node, Store, timeout_s=60), idempotency_key=key).add.aio
        small = proxy(node, Store, timeout_s=61).add.aio
        items = [probe, "x" * pieces.LARGE_BYTES]
        assert await asyncio.gather(add(items), small([1])) == [2, 3]
        assert await add(items) == (2 if key else 5)
        assert Probe.threads
        assert threading.get_ident() not in Probe.threads


async def test_commands_wait_while_a_large_result_is_copied(probe: Probe) -> None:
    async with Node(Store(), LocalEngine()) as node:
        store = proxy(node, Store, timeout_s=60)
        size = await store.add.aio([probe, *range(pieces.LARGE_OBJECTS)])
        Probe.threads.clear()
        Probe.gate.clear()
        request = Store.encode("read")
        first = asyncio.create_task(node.query(request, timeout_s=60))
        await wait_until(lambda: bool(Probe.threads), 60)
        adding = asyncio.ensure_future(store.add.aio([1]))
        await wait_until(lambda: bool(node.unapplied()), 60)
        assert threading.get_ident() not in Probe.threads and not adding.done()
        second = asyncio.create_task(node.query(request, "serializable", 60))
        await asyncio.sleep(0)
        Probe.gate.set()
        assert (len(await first), await adding, len(await second)) == (size, size + 1, size + 1)


async def test_the_large_result_of_a_command_is_copied_outside_the_loop(probe: Probe) -> None:
    async with Node(Store(), LocalEngine()) as node:
        store = proxy(node, Store, timeout_s=60)
        size = await store.add.aio([probe, *range(pieces.LARGE_OBJECTS)])
        Probe.threads.clear()
        calls = Store.encode("take"), Store.encode("add", items=[1])
        taken, _ = await asyncio.gather(*(node.propose(call, 60) for call in calls))
        assert len(taken.result) == size
        assert Probe.threads
        assert threading.get_ident() not in Probe.threads


async def test_the_hash_in_steps_is_that_of_state_hash() -> None:
    async with Node(Store(), LocalEngine()) as node:
        await proxy(node, Store, timeout_s=60).add.aio(list(range(30_000)))
        assert await node.compute_state_hash() == node.state_hash()


VALUES = st.recursive(
    st.integers() | st.text(max_size=3) | st.none(),
    lambda inner: st.lists(inner) | st.dictionaries(st.text(max_size=2), inner),
)


@pytest.mark.slow
@settings(max_examples=50, deadline=None)
@given(VALUES, st.booleans(), st.integers(2, 12))
def test_json_in_pieces_is_the_same_text(value: Any, is_sorted: bool, count: int) -> None:
    encoder = json.JSONEncoder(sort_keys=is_sorted)
    text = encoder.encode(value)
    assert pieces.joined_text(value, encoder, encoder.encode, count) == text
    assert pieces.decoder_for(text).decode(text) == value


class Board(MethodMachine):
    def __init__(self) -> None:
        self.rows: Table[int, int] = Table({1: 0, 2: 0})
        self.factor = 1

    @command
    def put(self, key: int, value: int) -> None:
        self.rows[key] = value

    @command
    def scale(self) -> None:
        self.factor += 1

    @query
    def read(self, kind: str) -> Any:
        RUNS[kind] += 1
        if kind == "clock":
            context.now()
        if kind == "range":
            return sum(value for _, value in self.rows.range(10, 20))
        if kind == "size":
            return len(self.rows)
        return self.rows.get(5 if kind == "absent" else 1, 0) * self.factor


async def test_a_watch_runs_again_only_if_something_that_it_read_has_changed() -> None:
    def sleepers() -> int:
        found = table_watches._by_machine.values()
        return sum(not woken.done() for each in found for woken in each.sleepers)

    async with Node(Board(), LocalEngine()) as node, contextlib.AsyncExitStack() as stack:
        board, kinds = proxy(node, Board, timeout_s=60), ("row", "absent", "range", "size", "clock")
        watches = {kind: await stack.enter_async_context(board.read.watch(kind)) for kind in kinds}
        seen = {kind: await anext(each) for kind, each in watches.items()}

        async def follow(kind: str) -> None:
            async for result in watches[kind]:
                seen[kind] = result

        for kind in kinds:
            stack.callback(asyncio.create_task(follow(kind)).cancel)

        async def change(changing: Any, **results: int) -> set[str]:
            async with asyncio.timeout(60):
                while sleepers() < 4:  # a watch learns what it reads at its first repetition
                    await board.put.aio(2, 1)
            RUNS.clear()
            await changing()
            await wait_until(lambda: results.items() <= seen.items(), 60)
            await wait_until(lambda: "clock" in RUNS, 60)
            return set(RUNS) - {"clock"}

        assert await change(lambda: board.put.aio(2, 7)) == set()
        assert await change(lambda: board.put.aio(1, 3), row=3) == {"row"}
        assert await change(lambda: board.put.aio(5, 4), absent=4, size=3) == {"absent", "size"}
        assert await change(lambda: board.put.aio(19, 6), range=6, size=4) == {"range", "size"}
        assert await change(lambda: board.put.aio(20, 6), size=5) == {"size"}
        assert await change(board.scale.aio, row=6, absent=8) >= {"row", "absent"}
    await wait_until(lambda: not table_watches._by_machine, 60)
