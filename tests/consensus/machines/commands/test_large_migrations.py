"""A migration of many rows keeps few of them open, and leaves the event loop free."""

import functools
import threading
import weakref
from collections import deque
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import NamedTuple

import pydantic
import pytest

from consensus import (
    Consistency,
    MethodMachine,
    Table,
    command,
    context,
    migration,
    query,
    with_options,
)
from consensus.codec.pieces import LARGE_OBJECTS
from consensus.codec.state import idle_rows
from consensus.codec.table.mapping import open_row_count
from consensus.machines.adapter import adapter_of
from consensus.machines.commands import prepared
from consensus.types import Entry
from statemachines.lock import Locks
from tests.consensus.codec.tables import apply, saved
from tests.waiting import wait_until_sync

SIZE = 60
OPENED_MAX = 5


class Line(pydantic.BaseModel):
    count: int = 1


@dataclass(slots=True)
class Address:
    city: str = "Bern"


class Point(NamedTuple):
    x: int
    y: list[int]


class Limited:
    def __get__(self, record, kind):
        return 0 if record is None else vars(record)["level"]

    def __set__(self, record, level):
        vars(record)["level"] = min(level, SIZE // 2)


@dataclass
class Gauge:
    level: int = Limited()


@dataclass
class Order:
    number: int
    lines: list[Line] = field(default_factory=lambda: [Line()])
    address: Address = field(default_factory=Address)
    placed: datetime = datetime(2030, 1, 1, tzinfo=UTC)
    extra: Point | Table | Gauge | None = None

    @functools.cached_property
    def first_number(self):
        return self.number


def migrated(change):
    """Return the state after a migration, and the number of rows that were open at its end."""
    open_rows = []

    class Shop(MethodMachine, version=2):
        def __init__(self):
            self.orders: Table[int, Order] = Table(indexes=["number"])

        @command
        def fill(self):
            self.orders.update((number, Order(number)) for number in range(SIZE))

        @migration(2)
        def convert(self):
            self.result = change(self.orders)
            open_rows.append(open_row_count(self.orders))

    shop = Shop()
    apply(shop, "fill")
    versions = adapter_of(shop).versions
    versions.active = 1
    result = shop.apply(Entry(1, 2, 1, versions.pending_command(is_new=False)))
    return (result == 2, saved(shop), shop.state_hash()), sum(open_rows)


def change_twice(orders):
    for _ in range(2):
        for order in orders.values():
            order.lines[0].count += 1
            order.extra = Point(order.number, [1])


def look_up_and_move(orders):
    for number in range(SIZE):
        (order,) = orders.where(number=number).values()
        order.number += SIZE
        orders[number + SIZE] = Order(-1 - number)
    return list(orders.order_by("number"))


def fail_late(orders):
    change_twice(orders)
    raise ValueError


def keep_rows(orders):
    kept = list(orders.values())
    for order in kept:
        order.number += 1
    return all(order is orders[key] for key, order in enumerate(kept))


def keep_parts(orders):
    parts = [(order.lines[0], order.address, vars(order))[key % 3] for key, order in orders.items()]
    for line, address, attributes in zip(parts[::3], parts[1::3], parts[2::3], strict=True):
        line.count, address.city, attributes["number"] = 7, "Chur", 8


def keep_weak_references(orders):
    references = [weakref.ref(order) for order in orders.values()]
    return [reference().number for reference in references]


def share_inside_a_tuple(orders):
    point = Point(1, [])
    for order in orders.values():
        order.extra = point
    point.y.append(2)


def use_what_is_not_stored(orders):
    for order in orders.values():
        order.number = order.first_number + 1
    return [order.first_number for order in orders.values()]


def use_the_order_of_attributes(orders):
    for order in orders.values():
        order.z, order.a = 1, 2
    return [list(vars(order)) for order in orders.values()]


def use_surrogates(orders):
    for key, order in orders.items():
        order.address.city = "\ud83d" + "\ude00" if key > SIZE / 2 else "ab"
    return [len(order.address.city) for order in orders.values()]


def hold_a_value_that_cannot_be_stored(orders):
    for order in orders.values():
        order.extra = iter([Point(order.number, [])])
    for order in orders.values():
        order.extra = next(order.extra)


def mix_kinds_of_rows(orders):
    for key, order in orders.items():
        names = {f"z{key}": key % 2 or None, "a": [key] * (key % 3), key: (1, "b")}
        order.extra = [names, {"x", f"y{key}"}, deque([key], key % 2 + 1)][: key % 4]
        order.placed = order.placed.replace(fold=key % 2, tzinfo=UTC if key % 3 else None)
    return [repr((order.extra[:1], order.extra[2:], order.placed)) for order in orders.values()]


def keep_one_part(orders):
    kept = orders[7].lines
    for order in orders.values():
        order.lines.append(Line())
    kept.clear()


def reorder_sets_and_keys(orders):
    for key, order in orders.items():
        order.extra = {*range(key + 9)}, dict.fromkeys("ab" if key < SIZE / 2 else "ba")
        order.extra[0].difference_update(range(1, key + 8))
    return [[*map(list, order.extra)] for order in orders.values()]


def use_a_setter_that_changes_some_values(orders):
    for key, order in orders.items():
        order.extra = Gauge(0)
        vars(order.extra)["level"] = key
    return [order.extra.level for order in orders.values()]


def nest_tables(orders):
    for order in orders.values():
        order.extra = Table({1: [order.number]})
    for order in orders.values():
        order.extra[1].append(2)


@pytest.mark.slow_variants
@pytest.mark.parametrize(
    ("change", "closes_rows"),
    [
        (change_twice, True),
        (look_up_and_move, True),
        (fail_late, True),
        (keep_one_part, True),
        (mix_kinds_of_rows, False),
        (reorder_sets_and_keys, False),
        (use_a_setter_that_changes_some_values, False),
        (keep_rows, False),
        (keep_parts, False),
        (keep_weak_references, False),
        (share_inside_a_tuple, False),
        (use_what_is_not_stored, False),
        (use_the_order_of_attributes, False),
        (use_surrogates, False),
        (hold_a_value_that_cannot_be_stored, False),
        (nest_tables, False),
    ],
)
def test_closing_idle_rows_changes_no_result(change, closes_rows, monkeypatch):
    expected, _ = migrated(change)
    assert expected[0] is (change is not fail_late)
    monkeypatch.setattr(idle_rows, "OPENED_MAX", OPENED_MAX)
    found, open_rows = migrated(change)
    assert found == expected
    assert open_rows <= 2 * OPENED_MAX or not closes_rows


def test_the_rows_of_a_migration_keep_distinct_ids(monkeypatch):
    def count_ids(orders):
        return len({id(order) for order in orders.values()})

    expected = migrated(count_ids)
    monkeypatch.setattr(idle_rows, "OPENED_MAX", OPENED_MAX)
    assert migrated(count_ids) == expected


def test_only_a_large_state_of_plain_attributes_is_migrated_in_a_thread():
    for machine, needs_thread in [(counters(1)(), True), (Locks(), False)]:
        assert not prepared.needs_thread(machine)
        machine.numbers = list(range(LARGE_OBJECTS + 1))
        assert prepared.needs_thread(machine) is needs_thread


MAY_END = threading.Event()
THREADS = []


def counters(version, fails=False):
    class Counters(MethodMachine, version=version):
        def __init__(self):
            self.rows: Table[int, list[int]] = Table()

        @command
        def add(self, key: int) -> int:
            self.rows.setdefault(key, [0])[0] += 1
            return self.rows[key][0]

        @query
        def state(self):
            return [context.version(), *(row[0] for row in self.rows.values())]

        if version == 2:

            @migration(2)
            def convert(self):
                for row in self.rows.values():
                    row[0] *= 10 * context.version()
                context.schedule(self.add, 3, after=3600)
                THREADS.append(threading.current_thread().name)
                MAY_END.wait(60)
                if fails:
                    raise ValueError

    return Counters


@pytest.mark.slow
@pytest.mark.parametrize("fails", [False, True])
def test_a_member_answers_during_the_migration_of_a_large_state(fails, replica_group, monkeypatch):
    monkeypatch.setattr(prepared, "is_large", lambda state: True)
    MAY_END.clear()
    THREADS.clear()
    former, new = counters(1), counters(2, fails)
    group = replica_group(former, size=1, checking=False)
    group.proxy(former).add(1)
    group.stop()
    try:
        group.start("a", machines=[new], wait=False)
        wait_until_sync(lambda: bool(THREADS), 30)
        local = with_options(group.proxy(new), consistency=Consistency.SERIALIZABLE)
        assert local.state() == [1, 1]
    finally:
        MAY_END.set()
    assert group.proxy(new).add(1) == (2 if fails else 21)
    group.advance(3600)
    assert group.proxy(new).state() == ([1, 2] if fails else [2, 21, 1])
    assert THREADS == ["raftyard large values"]
    assert ["ValueError at" in problem for problem in group.problems()] == [True] * fails
