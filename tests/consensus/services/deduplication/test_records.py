"""A call with a header applies once, and events are kept, also across a snapshot."""

import asyncio
import random

import pytest

from consensus import (
    Entry,
    IdempotencyKeyReused,
    InvalidCommand,
    MachineSet,
    MethodMachine,
    Node,
    OutcomeUnknown,
    Refused,
    command,
    context,
    proxy,
    with_options,
)
from consensus.engines.local import LocalEngine, LocalLog
from consensus.errors import EventsCompacted, Stopped
from consensus.machines.outcomes.results import decode_result
from consensus.services.deduplication import records
from consensus.services.deduplication.headers import MAGIC, keyed, numbered, repeated
from consensus.services.events import history as events
from consensus.statemachine import run_steps


class Full(Refused):
    pass


class Items(MethodMachine):
    def __init__(self):
        self.items = []

    @command
    def add(self, item):
        context.emit(item)
        if item == "too much":
            raise Full(len(self.items))
        self.items.append(item)
        return {"items": (len(self.items), item)}


def add(item):
    return Items.encode("add", item=item)


async def call(node, command):
    return decode_result((await node.propose(command)).result, Items._raftyard_methods)


@pytest.mark.parametrize("once", [lambda c: numbered(b"x", 1, 1, c), lambda c: keyed("k", c)])
async def test_a_repetition_returns_the_original_result_on_any_member(start, once):
    a = await start("a", Items())
    results = await asyncio.gather(call(a, once(add("x"))), call(a, once(add("x"))))
    results.pop(0).clear()
    a.engine.compact()
    b = await start("b", Items())
    results.append(await call(b, repeated(once(add("x")), 0)))
    assert results == [{"items": (1, "x")}] * 2 and b.machine.items == ["x"]
    assert b.group.events("", 0, 10) == a.group.events("", 0, 10) == [(10_000, '"x"')]


async def test_a_repetition_raises_the_original_exception(start):
    a = await start("a", Items())
    for _ in range(2):
        with pytest.raises(Full, match="0"):
            await call(a, keyed("k", add("too much")))
        await call(a, add("x"))
    with pytest.raises(IdempotencyKeyReused):
        await call(a, keyed("k", add("y")))
    assert [text for _, text in a.group.events("", 0, 10)] == ['"x"'] * 2


@pytest.mark.parametrize("command", [MAGIC, MAGIC + b"n123", repeated(add(1), 0)])
async def test_an_invalid_header_is_not_logged(start, command):
    with pytest.raises(InvalidCommand, match="header"):
        await (await start("a", Items())).propose(command)


async def test_a_dropped_result_is_unknown_and_the_call_is_not_applied_again(start, monkeypatch):
    monkeypatch.setattr(records, "RESULT_BYTES_MAX", 100)
    a = await start("a", Items())
    await call(a, keyed("k", add("x" * 200)))
    with pytest.raises(OutcomeUnknown, match="was applied before"):
        await call(a, keyed("k", add("x" * 200)))
    assert len(a.machine.items) == 1


@pytest.mark.slow_variants
@pytest.mark.parametrize("seed", range(5))
async def test_no_call_applies_twice_while_records_are_evicted(start, monkeypatch, seed):
    for name, limit in {"CALLERS_MAX": 3, "NUMBERED_MAX": 8, "KEYS_MAX": 4}.items():
        monkeypatch.setattr(records, name, limit)
    prng, nodes, sent = random.Random(seed), [await start("a", Items())], []
    for name in "bcde":
        batch = []
        for _ in range(40):
            item = len(sent) + 1
            caller, finished = bytes([prng.randrange(5)]), max(0, item - prng.randrange(30))
            kinds = keyed(str(item), add(item)), numbered(caller, item, finished, add(item))
            sent.append((prng.choice(kinds), nodes[0].clock_ms()))
            batch += [sent[-1][0], repeated(*prng.choice(sent[-20:]))]
        await nodes[0].propose_batch(batch)
        for node in nodes:
            await node.read_index()
        nodes[0].engine.compact()
        nodes.append(await start(name, Items()))
    assert all(node.machine.items == list(range(1, 161)) for node in nodes)
    (stored,) = {b"".join(node.group.call_service.state.snapshot().chunks()) for node in nodes}
    assert len(stored.partition(b'["digests"')[0]) < 2000


@pytest.mark.slow_variants
@pytest.mark.parametrize("seed", range(10))
async def test_batches_of_calls_have_the_same_effect_as_single_calls(monkeypatch, seed):
    monkeypatch.setattr(records, "CALLERS_MAX", 2)
    monkeypatch.setattr(records, "NUMBERED_MAX", 40)
    prng, logged = random.Random(seed), []
    prefixes = [b"", b""] if seed % 2 else [b"a ", b"b "]
    for round_ in range(60):
        first = prng.choice([5 * round_ + prng.randrange(10)] * 20 + [2**64 - 12])
        caller, finished = bytes([prng.randrange(3)]), max(0, first - prng.randrange(-1, 30))
        for sequence in range(first, first + prng.randrange(13)):
            prefix = prefixes[(round_ + (prng.random() < 0.05)) % 2]
            logged.append(numbered(caller, sequence, finished, prefix + add(len(logged))))
    entries = [Entry(1, index, 1000 + index, each) for index, each in enumerate(logged, 1)]

    async def apply(size):
        machine = Items() if seed % 2 else MachineSet(a=Items(), b=Items())
        async with Node(machine, LocalEngine("a", LocalLog())) as node:
            group, results = node.group.machine, []
            for start in range(0, len(entries), size):
                results += run_steps(group.apply_steps(entries[start : start + size]))
            assert sum("items" in result for result in results) > 50
            return b"".join(group.snapshot().chunks())

    assert await apply(100) == await apply(1)


async def test_the_end_of_the_history_is_an_error(start, monkeypatch):
    monkeypatch.setattr(events, "EVENTS_MAX", 3)
    a, positions = await start("a", Items()), []
    for item in range(5):
        positions.append(a.group.event_position())
        await call(a, add(item))
    a.engine.compact()
    for node in a, await start("b", Items()):
        assert [text for _, text in node.group.events("", positions[2], 2)] == ["2", "3"]
        with pytest.raises(EventsCompacted):
            node.group.events("", positions[1], 10)


async def test_waiting_for_a_change_ends_with_a_command_or_the_node(start):
    a = await start("a", Items())
    assert (await asyncio.gather(a.group.wait_changed("", 0), call(a, add(1))))[0] == 1
    waiting = asyncio.create_task(a.group.wait_changed("", 1))
    await a.stop()
    with pytest.raises(Stopped):
        await waiting


class Shelf(MethodMachine):
    @command
    def put(self, item):
        return type(item).__name__


async def test_a_key_is_rejected_for_a_call_that_differs_only_in_a_type(start):
    async def put(node, item):
        return await with_options(proxy(node, Shelf), idempotency_key="k").put.aio(item)

    a = await start("a", Shelf())
    assert await put(a, {1}) == "set"
    a.engine.compact()
    for node in a, await start("b", Shelf()):
        assert await put(node, {1}) == "set"
        with pytest.raises(IdempotencyKeyReused):
            await put(node, frozenset({1}))
