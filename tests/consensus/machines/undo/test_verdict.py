"""A command fails without an effect if a snapshot would lose what it has stored."""

import dataclasses
import datetime
import functools
import threading
from collections import defaultdict

import pydantic
import pytest

from consensus import MethodMachine, Table, command
from consensus.machines.adapter import adapter_of


class Zone(datetime.tzinfo):
    def utcoffset(self, _):
        return datetime.timedelta()


@dataclasses.dataclass
class Cart:
    lines: list

    @functools.cached_property
    def guard(self):
        return threading.Lock()


class Price(pydantic.BaseModel, frozen=True):
    amount: object


class CountingPrice(Price):
    _uses: int = 0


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


def share(row):
    shop = Shop()
    shop.run(lambda it: (it.orders.update({1: row}), it.carts.update(bob=row)))
    return shop


def test_a_row_can_share_a_frozen_model():
    for row in Price(amount=5), (1, Price(amount=5)):
        shop = share(row)
        assert shop.orders[1] == shop.carts["bob"] == row


def test_a_row_cannot_share_a_frozen_object_with_a_part_that_can_change():
    for row in Price(amount=[5]), (1, [5]), CountingPrice(amount=5):
        with pytest.raises(TypeError, match=r"Shop\.carts would share an object with a row"):
            share(row)


def test_a_constant_of_the_module_does_not_count_as_shared():
    """After a snapshot the attribute has a copy, so the members would disagree."""
    shop = Shop()
    shop.limits = LIMITS["items"]
    shop.run(lambda it: it.orders.update({max(it.limits): Cart(LIMITS["items"])}))
    assert shop.orders[5] == Cart([5])


@pytest.mark.parametrize("wrap", [str, lambda text: (1, text)], ids=["text", "tuple"])
def test_a_key_that_a_snapshot_would_merge_with_another_is_rejected(wrap):
    shop, halves = Shop(), "\ud83d" + "\ude00"
    joined = halves.encode("utf-16", "surrogatepass").decode("utf-16", "surrogatepass")
    shop.run(lambda it: it.orders.update({wrap(joined): halves, wrap("\ud83d"): ""}))
    with pytest.raises(TypeError, match="surrogate pair"):
        shop.run(lambda it: it.orders.update({wrap(halves): ""}))
    assert (shop.count, dict(shop.orders)) == (1, {wrap(joined): joined, wrap("\ud83d"): ""})


def test_a_command_of_release_0_12_stores_such_a_key():
    shop = Shop()
    adapter_of(shop).time.release = (0, 12)
    shop.run(lambda it: it.orders.update({"\ud83d" + "\ude00": 1}))
    assert len(shop.orders) == 1
