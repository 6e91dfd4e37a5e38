"""Python values keep their types in calls, results and snapshots."""

from __future__ import annotations

import dataclasses
import enum
import json
import os
import subprocess
import sys
from collections import Counter, OrderedDict, defaultdict, deque
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any, NamedTuple

import attrs
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus import Entry, InvalidCommand, MethodMachine, Position, command
from consensus.codec import InvalidValue
from consensus.machines.adapter import adapter_of
from consensus.machines.commands.unknown_calls import UnknownCall
from consensus.statemachine import NodeContext


class Box(MethodMachine):
    def __init__(self, value: Any = None) -> None:
        self.value = value

    @command
    def put(self, value: Any) -> None:
        self.value = value


class Size(enum.StrEnum):
    SMALL = "s"


@dataclasses.dataclass
class Order:
    items: Any
    notes: list[str] = dataclasses.field(default_factory=list)


@attrs.frozen(cache_hash=True)
class Price:
    cents: int = attrs.field(converter=lambda euros: euros * 100)


class Point(NamedTuple):
    x: int
    y: int = 0


class Doubled(Point):
    def __new__(cls, x):
        return super().__new__(cls, 2 * x)


@dataclasses.dataclass
class Ticket:
    id: Any = dataclasses.field(default_factory=os.getpid)


FormerOrder = Order
CODEC = Box._raftyard_methods.codec

KEYS = st.one_of(
    st.none(),
    st.booleans(),
    st.integers(),
    st.floats(allow_nan=False),
    st.text('$a"é', max_size=2),
    st.binary(max_size=4),
    st.dates(),
    st.times(),
    st.datetimes(timezones=st.sampled_from([None, UTC])),
    st.timedeltas(),
    st.uuids(),
    st.sampled_from([Decimal("1.50"), Size.SMALL, Price(2), Point(1)]),
)
VALUES = st.recursive(
    KEYS,
    lambda inner: st.one_of(
        *(st.lists(inner, max_size=3).map(kind) for kind in (list, tuple, deque, Order)),
        *(st.dictionaries(KEYS, inner, max_size=3).map(kind) for kind in (dict, OrderedDict)),
        st.sets(KEYS, max_size=1),
    ),
    max_leaves=8,
)


def restored(value, chunk_bytes=50_000):
    data = b"".join(Box(value).snapshot().chunks())
    at_once, in_steps = Box(), Box()
    at_once.restore(data)
    chunks = (data[at : at + chunk_bytes] for at in range(0, len(data), chunk_bytes))
    list(in_steps.restore_steps(chunks, Position()))
    assert at_once.value == in_steps.value
    return in_steps.value


@settings(deadline=None, max_examples=60)
@given(VALUES)
def test_values_keep_their_types(value):
    assert repr(CODEC.loads(CODEC.dumps(value))) == repr(value)
    assert repr(restored(value, 7)) == repr(value)


@pytest.mark.parametrize(
    "value",
    [
        defaultdict(list, a=[1]),
        Counter("aab"),
        {Price(1)},
        deque([1], 3),
        bytearray(b"a"),
        {"$": "tuple"},
    ],
    ids=repr,
)
def test_collections_keep_their_behaviour(value):
    assert repr(restored(value)) == repr(value)


@pytest.mark.parametrize(
    "make",
    [set, tuple, dict.fromkeys, lambda items: Order({str(each): (each,) for each in items})],
    ids=["set", "tuple", "integer keys", "dataclass"],
)
def test_large_values_are_written_in_many_steps(make):
    value = make(range(20_000))
    assert len(list(Box(value).snapshot().freeze_steps())) >= 4
    assert restored(value) == value


def test_a_number_may_be_divided_between_chunks():
    value = [1.5e-7] * 20_000
    assert restored(value, 1009) == value


@pytest.mark.slow
def test_sets_have_the_same_text_in_every_process():
    program = (
        "from consensus.codec.state.snapshot import JsonSnapshot\n"
        "print(*JsonSnapshot('M', [set('abcdefg'), [[[[set('abcdefg')]]]]]).chunks())"
    )
    outputs = {
        subprocess.check_output(
            [sys.executable, "-c", program], env={**os.environ, "PYTHONHASHSEED": seed}
        )
        for seed in "12"
    }
    assert len(outputs) == 1


def test_a_reader_without_tags_refuses_a_tagged_snapshot():
    with pytest.raises(ValueError, match="Extra data"):
        json.loads(b"".join(Box((1,)).snapshot().chunks()))


def test_a_class_can_be_renamed_and_gain_fields_with_defaults():
    assert CODEC.loads('{"$":"class FormerOrder","$":{"items":1}}') == Order(1, [])
    with pytest.raises(InvalidValue, match="lacks 'items': give it a default"):
        CODEC.loads('{"$":"class Order","$":{}}')


def test_unsupported_values_are_refused_with_the_reason():
    endless = []
    endless.append(endless)
    for value, reason in [
        (object(), "type object cannot be replicated"),
        (Doubled(1), "its own __new__"),
        (endless, "contains itself"),
        (defaultdict(lambda: 1), "factory of a defaultdict"),
        (dataclasses.make_dataclass("Foreign", [])(), "import it in the machine's module"),
        (dataclasses.make_dataclass("Order", [])(), "another class named Order"),
    ]:
        with pytest.raises(TypeError, match=reason):
            CODEC.dumps(value)


@pytest.mark.parametrize(
    ("tag", "content"),
    [
        ("class Popen", "{}"),
        ("class Box", "{}"),
        ("set", "[[]]"),
        ("class Ticket", "{}"),
        ("date", '"secret"'),
        ([], "1"),
    ],
)
def test_a_call_that_cannot_be_decoded_is_not_logged(tag, content):
    call = f'{{"method":"put","values":{{"value":{{"$":{json.dumps(tag)},"$":{content}}}}}}}'
    with pytest.raises(InvalidCommand, match="cannot be decoded") as raised:
        Box().prepare_command(call.encode())
    assert "secret" not in str(raised.value)


def test_a_logged_call_with_a_removed_class_halts():
    logged = Box().prepare_command(Box.encode("put", value=Order(1))).replace(b"Order", b"Gone")
    with pytest.raises(UnknownCall, match="Gone = NewName"):
        Box().apply(Entry(1, 1, 1, logged))


def test_tagged_calls_that_the_first_release_logged_are_refused_as_there():
    machine = Box()
    adapter_of(machine).attach(NodeContext())
    call = Box.encode("put", value=[date(2024, 2, 29), datetime(2024, 2, 29)])
    assert "refused" in machine.apply(Entry(1, 1, 1, call))
    machine.apply(Entry(1, 2, 1, machine.prepare_command(call)))
    assert machine.value == [date(2024, 2, 29), datetime(2024, 2, 29)]
