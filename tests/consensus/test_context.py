"""Time, random numbers and events in commands."""

import decimal
import time
from datetime import UTC, datetime, timedelta

import pytest

from consensus import Entry, MethodMachine, Node, command, context, proxy, query
from consensus.engines.local import LocalEngine, LocalLog


class Lottery(MethodMachine):
    def __init__(self):
        self.draws = []

    @command
    def draw(self):
        self.draws.append((context.now(), context.uuid4(), context.random().randrange(10**9)))
        assert self.entry == context.entry() and context.time() == self.entry.clock_ms / 1000
        context.emit(len(self.draws))
        return self.draws[-1]

    @command
    def draw_twice(self):
        return self.draw(), self.draw()

    @command
    def third(self):
        digits = len(str(decimal.Decimal(1) / 3))
        decimal.getcontext().prec = 2
        return digits

    @query
    def age(self):
        return context.now() - self.draws[0][0]

    @query
    def guess(self):
        return context.uuid4()


async def test_members_get_equal_values_and_calls_different_ones():
    log = LocalLog()
    async with Node(Lottery(), LocalEngine("a", log)) as one:
        for _ in range(5):
            await proxy(one, Lottery).draw_twice.aio()
        assert await proxy(one, Lottery).age.aio() >= timedelta(0)
        async with Node(Lottery(), LocalEngine("b", log)) as other:
            assert other.machine.draws == one.machine.draws
    assert len({uuid for _, uuid, _ in one.machine.draws}) == 10


def test_the_values_of_an_entry_are_the_same_in_every_release():
    at, uuid, number = Lottery().apply(Entry(2, 7, 1_900_000_000_123, Lottery.encode("draw")))
    assert at == datetime(2030, 3, 17, 17, 46, 40, 123_000, tzinfo=UTC)
    assert (str(uuid), number) == ("0bb9d434-46ab-4a89-9abf-51487a150391", 312615076)


def test_a_direct_call_has_the_current_time():
    began = time.time()
    first, second = Lottery().draw(), Lottery().draw()
    assert began - 1 < first[0].timestamp() <= time.time() and first[1] != second[1]


def test_a_unit_test_sets_the_time_and_sees_the_events():
    machines = Lottery(), Lottery()
    for machine in machines:
        with context.testing() as test:
            machine.draw_twice()
            test.now += timedelta(hours=1)
            assert machine.age() == timedelta(hours=1)
        assert test.events == [1, 2]
    assert machines[0].draws == machines[1].draws


def test_use_outside_a_command_names_the_mistake():
    with pytest.raises(RuntimeError, match=r"context.now\(\) works only in methods"):
        context.now()
    with pytest.raises(
        RuntimeError, match=r"context.uuid4\(\) works only in methods with @command"
    ):
        Lottery().guess()


async def test_a_command_inherits_no_decimal_context():
    with decimal.localcontext(prec=4):
        async with Node(Lottery(), LocalEngine()) as node:
            batch = await node.propose_batch([Lottery.encode("third")] * 2)
        assert [each.result for each in batch] == [30, 30] and Lottery().third() == 30
        assert decimal.getcontext().prec == 4
