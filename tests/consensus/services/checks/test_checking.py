"""The checking mode names the call that breaks a rule."""

import collections
import functools
import itertools
import logging
import random

import pytest

from consensus import MethodMachine, Node, Refused, command, context, proxy, query
from consensus.engines.local import LocalEngine
from statemachines import Locks

NUMBERS = itertools.count()
SOURCES = {
    "global": lambda: next(NUMBERS),
    "context": lambda: (context.uuid4(), context.now(), context.random().choice(range(99))),
    "logging": lambda: logging.getLogger("shop").error("it reads the clock"),
    "seeded": lambda: random.Random(1).choice(range(99)),
}


class Orders(MethodMachine):
    def __init__(self):
        self.orders = collections.defaultdict(list)

    @command
    def add(self, source):
        self.orders["a"].append(SOURCES[source]())
        context.emit(source)
        return len(self.orders["a"])

    @command
    def number(self):
        return next(NUMBERS)

    @command
    def refuse(self, change):
        self.orders.update(change)
        raise Refused("no")

    @command(atomic=True)
    def attempt(self):
        self.refuse({"b": []})

    @query
    def look(self, name):
        return self.orders[name]


@pytest.fixture
async def node():
    async with Node(Orders(), LocalEngine(), checking=True) as node:
        yield node


@pytest.mark.parametrize(
    ("method", "arguments", "message"),
    [
        ("add", ["global"], "different values in orders"),
        ("number", [], "different results"),
        ("look", ["unknown"], "is a query, but changed orders"),
    ],
)
async def test_mistakes_name_the_call_and_the_attribute(node, method, arguments, message):
    with pytest.raises(AssertionError, match=f"Orders.{method}.*{message}"):
        await getattr(proxy(node, Orders), method).aio(*arguments)


async def test_correct_calls_pass_and_apply_once(node):
    orders = proxy(node, Orders)
    assert [await orders.add.aio(each) for each in ("context", "logging", "seeded")] == [1, 2, 3]
    for refused in orders.refuse.aio({}), orders.attempt.aio():
        with pytest.raises(Refused):
            await refused
    assert len(await orders.look.aio("a")) == len(node.group.events("", 0, 10)) == 3
    assert not node.status().problems


async def test_a_machine_with_its_own_apply_and_snapshot_passes():
    async with Node(Locks(), LocalEngine(), checking=True) as node:
        for owner in "ab":
            await proxy(node, Locks).acquire.aio("disk", owner, ttl_ms=10_000)
        assert not node.status().problems


class Sums(MethodMachine):
    @command
    def total(self, numbers: list[int]) -> int:
        return sum(numbers)


async def test_an_argument_that_cannot_be_printed_is_applied():
    async with Node(Sums(), LocalEngine(), checking=True) as node:
        assert await proxy(node, Sums).total.aio([10**5000, 1, -(10**5000)]) == 1


shop_log = logging.getLogger("shop")


@functools.cache
def warn_once():
    shop_log.warning("deprecated")


class Talker(MethodMachine):
    @command
    def sell(self):
        warn_once()
        for item in "tea", "milk":
            shop_log.warning("sold %s", item)
        raise ValueError


async def test_two_runs_of_a_command_log_each_line_once(caplog):
    async with Node(Talker(), LocalEngine(), checking=True) as node:
        for _ in range(2):
            with pytest.raises(ValueError):
                await proxy(node, Talker).sell.aio()
    own = [record.message for record in caplog.records if record.name == "shop"]
    assert own == ["deprecated", *["sold tea", "sold milk"] * 2]
    assert caplog.text.count("a command raised an exception") == 2
