"""Ordinary mistakes in a machine get a message, and neither stop members nor make them differ."""

import collections
import dataclasses
import datetime
import enum
import functools
import gzip
import itertools
import socket
import sqlite3
import zoneinfo

import pytest

from consensus import Entry, MethodMachine, Node, Refused, Replica, command, query
from consensus.engines.local import LocalEngine
from consensus.launcher.ports import free_addresses
from consensus.machines.adapter import adapter_of
from consensus.statemachine import run_steps
from statemachines import Counter, SqliteMachine


def apply(machine, method):
    return machine.apply(Entry(1, 1, 1, machine.prepare_command(machine.encode(method))))


def refuse_without_text():
    raise type("Short", (Refused,), {"__str__": lambda self: 5})


@pytest.mark.parametrize(
    "action",
    [
        lambda: zoneinfo.ZoneInfo("Europe/Berln"),
        lambda: datetime.datetime.fromtimestamp(1.7e18, datetime.UTC),
        lambda: gzip.decompress(b"hello"),
        lambda: socket.inet_aton("x"),
        refuse_without_text,
    ],
)
def test_an_invalid_value_is_the_result_of_its_call(action):
    class Parser(MethodMachine):
        @command
        def parse(self):
            action()

    assert list(apply(Parser(), "parse")) in (["failed"], ["refused"])


@dataclasses.dataclass
class Cart:
    items: list


def test_a_mutable_default_is_new_for_each_call():
    class Shop(MethodMachine):
        @command
        def fill(self, cart=Cart([])):  # noqa: B008
            cart.items.append("tea")
            return cart.items

    assert apply(Shop(), "fill") == apply(Shop(), "fill") == ["tea"]


def test_state_in_the_class_is_stored_or_reported():
    def release():
        class Numbers(MethodMachine):
            last = 0

            @command
            def take(self):
                kind = type(self)
                kind.last += 1
                return kind.last

        return Numbers()

    one, other = release(), release()
    one.take()
    other.restore(b"".join(one.snapshot().chunks()))
    assert other.take() == 2
    with pytest.raises(TypeError, match="at 'ids'"):
        adapter_of(type("Ids", (MethodMachine,), {"ids": itertools.count()})()).check_state()


class Words(MethodMachine):
    def __init__(self):
        self.counts = collections.defaultdict(lambda: 1)

    @functools.cached_property
    def alphabet(self):
        return "abc"

    def dump_state(self):
        return super().dump_state()

    def load_state(self, state):
        self.counts = state["counts"]


def test_a_cached_property_in_an_own_dump_is_not_hashed():
    asked = Words()
    assert asked.alphabet and run_steps(asked.hash_steps()) == run_steps(Words().hash_steps())


async def test_a_load_state_that_loses_a_type_is_reported():
    async with Node(Words(), LocalEngine()) as node:
        position, snapshot = node.snapshot()
        run_steps(node.restore_steps(position, snapshot.chunks()))
        assert "Words.counts is a dict after a restore" in node.status().problems[0]


class Status(enum.StrEnum):
    PAID = "paid"


def test_an_own_load_state_receives_supported_types_exactly():
    one, other = Words(), Words()
    supported = {Status.PAID: [Status.PAID, collections.Counter("a"), collections.defaultdict(set)]}
    one.counts = [
        supported,
        one.counts,
        type("Name", (str,), {})("a"),
        enum.IntEnum("Local", "A").A,
    ]
    other.restore(b"".join(one.snapshot().chunks()))
    assert repr(other.counts) == repr([supported, {}, "a", 1])


def test_a_command_on_disk_can_neither_read_nor_call_another_machine(tmp_path):
    class Reports(SqliteMachine):
        peek = command(lambda self: machine.read())
        count = command(lambda self: counter.add(1))

    replica = Replica(free_addresses(1)[0], directory=tmp_path)
    reports, counter = replica.replicate(Reports()), replica.replicate(machine := Counter())
    with replica:
        with pytest.raises(RuntimeError, match="cannot read another"):
            reports.peek()
        with pytest.raises(RuntimeError, match="cannot call a proxy"):
            reports.count()
        assert counter.read() == 0


def test_a_cursor_has_its_own_row_factory():
    class Reports(SqliteMachine):
        @query
        def read(self):
            cursor = self.db.cursor()
            cursor.row_factory = sqlite3.Row
            return dict(cursor.execute("SELECT 1 AS one").fetchone())

    assert Reports().read() == {"one": 1}
