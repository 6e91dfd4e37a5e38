"""A command fails without an effect if a snapshot would lose what it has stored."""

import dataclasses
import datetime
import functools
import threading
from collections import defaultdict

import pytest

from consensus import MethodMachine, Table, command


class Zone(datetime.tzinfo):
    def utcoffset(self, _):
        return datetime.timedelta()


@dataclasses.dataclass
class Cart:
    lines: list

    @functools.cached_property
    def guard(self):
        return threading.Lock()


LIMITS = {"items": [5]}


class Shop(MethodMachine):
    HANDLERS = {"length": len}  # noqa: RUF012

    def __init__(self):
        self.count, self.carts, self.orders = 0, {"ann": Cart([1])}, Table()

    @command
    def run(self, function):
        self.count += 1
        return function(self)


@pytest.mark.parametrize(
    "value",
    [
        threading.Lock(),
        defaultdict(lambda: 0),
        dataclasses.make_dataclass("Unknown", ["name"])("a"),
        datetime.datetime(2030, 1, 1, tzinfo=Zone()),
        {(1, 2j)},
    ],
    ids=["lock", "factory", "unknown class", "time zone", "in a set"],
)
def test_a_command_cannot_store_an_unsupported_value(value):
    shop = Shop()
    with pytest.raises(TypeError, match=r"the command cannot store Shop\.carts: "):
        shop.run(lambda it: it.carts["ann"].lines.append([value]))
    assert (shop.count, shop.carts) == (0, {"ann": Cart([1])})


@pytest.mark.parametrize(
    "function",
    [
        lambda it: it.carts.pop("ann").lines.append(len),
        lambda it: it.carts["ann"].guard.locked(),
        lambda it: it.HANDLERS["length"](it.carts),
        lambda it: it.orders.update({1: it.carts.pop("ann")}),
        lambda it: it.orders.update({1: Cart([*it.carts["ann"].lines])}),
        lambda it: len(Table(it.carts)),
    ],
    ids=["removed", "cached", "constant", "moved", "copied", "temporary table"],
)
def test_what_is_not_stored_or_not_shared_does_not_count(function):
    shop = Shop()
    shop.run(function)
    assert shop.count == 1


def test_an_older_value_does_not_count():
    shop = Shop()
    shop.carts["ann"].lines.append(len)
    shop.run(lambda it: it.carts.update(bob=it.carts["ann"], cas=Cart([2])))
    assert [*shop.carts] == ["ann", "bob", "cas"]


def test_a_row_cannot_share_an_object_that_another_attribute_has_kept():
    shop = Shop()
    shop.latest = shop.carts["ann"]
    with pytest.raises(TypeError, match=r"Shop\.latest would share an object with a row"):
        shop.run(lambda it: it.orders.update({1: it.carts.pop("ann")}))
    assert (shop.latest, len(shop.orders)) == (shop.carts["ann"], 0)


def test_a_constant_of_the_module_does_not_count_as_shared():
    """After a snapshot the attribute has a copy, so the members would disagree."""
    shop = Shop()
    shop.limits = LIMITS["items"]
    shop.run(lambda it: it.orders.update({max(it.limits): Cart(LIMITS["items"])}))
    assert shop.orders[5] == Cart([5])
