"""Prints what the codec makes of seeded values: texts, values that are read again, and errors.

Usage: ``python -m tests.upgrade.texts_program FIRST END``, in the directory of a release.
"""

import collections
import contextlib
import dataclasses
import enum
import functools
import random
import sys
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from decimal import Decimal
from fractions import Fraction
from pathlib import Path
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

import attrs
import msgspec
import pydantic

from consensus import MethodMachine, Table, register_type
from consensus.codec import ClassTable, ValueCodec
from consensus.codec.corrections import as_release
from consensus.codec.kinds.levels import Level
from consensus.codec.state.hashing import hash_steps
from consensus.codec.state.snapshot import JsonSnapshot
from consensus.codec.table.rows import Rows
from consensus.machines.outcomes.results import copy_result
from consensus.runtime.releases import RELEASE_0_3, RELEASE_0_4, RELEASE_0_5
from consensus.statemachine import run_steps


def declare(name, *bases, **members):
    """Return a class with two fields, which are not in alphabetical order."""
    fields = {"z": Any, "A": Any}
    return type(name, bases, {"__annotations__": fields, "__module__": __name__, **members})


def assign(self, **fields):
    for name, value in fields.items():
        setattr(self, name, value)


def unbox(content):
    if content["z"] is True:
        raise ValueError("only some values of a registered type are unreadable")
    return Box(**content)


Box = register_type(declare("Box", __init__=assign), vars, unbox)
register_type(Fraction, str, Fraction)
Slots = dataclasses.dataclass(slots=True)(declare("Slots"))
Frozen = dataclasses.dataclass(frozen=True)(declare("Frozen"))
RECORDS = [
    *(Box, Slots, Frozen),
    dataclasses.dataclass(declare("Data")),
    dataclasses.dataclass(declare("Default", A=3)),
    dataclasses.dataclass(declare("SlotsAndDict", Slots)),
    dataclasses.dataclass(declare("Renamed", __renamed_fields__={"y": "z"})),
    dataclasses.dataclass(declare("Cached", memo=functools.cached_property(lambda self: [1]))),
    dataclasses.dataclass(declare("Property", more=property(lambda self: 1))),
    register_type(dataclasses.dataclass(declare("Registered"))),
    attrs.define(declare("Attrs")),
    attrs.define(slots=False)(declare("AttrsDict")),
    attrs.frozen(cache_hash=True)(declare("AttrsHash")),
    declare("Model", pydantic.BaseModel, A=3),
    declare("FrozenModel", pydantic.BaseModel, model_config={"frozen": True}),
    declare("ExtraModel", pydantic.BaseModel, model_config={"extra": "allow"}),
    declare("PrivateModel", pydantic.BaseModel, _uses=pydantic.PrivateAttr(1)),
    declare("Struct", msgspec.Struct),
    declare("Ordinary", __init__=assign),
    declare("Hooks", __init__=assign, __getstate__=lambda self: vars(self)),
    collections.namedtuple("Pair", "z A"),
]
globals().update({kind.__name__: kind for kind in RECORDS})
Color = enum.Enum("Color", {"text": "%s{}", "pair": (1, 2), "none": None, "one": 1})
Number = enum.IntEnum("Number", {"zero": 0})
Word = enum.StrEnum("Word", "z")
Bits = enum.Flag("Bits", "low high")


class Machine(MethodMachine):
    pass


ZONES = [
    *(None, UTC, ZoneInfo("Europe/Oslo"), timezone(timedelta(), "Z")),
    timezone(timedelta(hours=-2)),
    pydantic.TypeAdapter(datetime).validate_python("2030-01-01T00:00Z").tzinfo,
    pydantic.TypeAdapter(datetime).validate_python("2030-01-01T00:00+01:00").tzinfo,
]
SCALARS = [None, True, 0, -1, 2**70, 1.5, -0.0, float("inf"), "", "$", 'é"\n%s{}\ud800']
LEAVES = [
    *(*SCALARS, *Color, *ZONES[1:5], Number.zero, Word.z, Bits.low | Bits.high, Frozen(1, 2)),
    *(b"x", Decimal("1.0"), UUID(int=1), date.min, time(1), Fraction(1, 3), Path("a")),
    *(datetime(5, 1, 2, 3, 4, 5, fold, zone, fold=fold) for zone in ZONES for fold in (0, 1)),
]
RARE = [
    *(1j, frozenset({1j}), 10**5000, float("nan"), ValueError("x"), Box(z=True)),
    *(pydantic.SecretStr("x"), datetime(5, 1, 2, tzinfo=tzinfo())),
    dataclasses.dataclass(declare("Unknown"))(1, 2),
    functools.reduce(lambda inner, _: [inner], range(99), []),
]
CONTAINERS = [
    *(list, tuple, collections.deque),
    lambda items: dict(enumerate(items)),
    lambda items: dict(zip("$b", items, strict=False)),
    lambda items: collections.OrderedDict(zip([Word.z, "a"], items, strict=False)),
    lambda items: collections.defaultdict(list, zip("ba", items, strict=False)),
    lambda items: Table({1: Slots(len(items), [])}),
    lambda items: bytearray(len(items)),
    lambda items: SCALARS * 2 + items,
]


def draw_value(prng, depth, earlier):
    if earlier and prng.random() < 0.04:
        return prng.choice(earlier)
    if prng.random() < 0.02:
        return prng.choice(RARE)
    if not depth or prng.random() < 0.2:
        return prng.choice(LEAVES)
    parts = [draw_value(prng, depth - 1, earlier) for _ in range(2)]
    if prng.random() < 0.6:
        value = prng.choice(RECORDS)(z=parts[0], A=parts[1])
        with contextlib.suppress(AttributeError, TypeError):
            make_irregular(value, prng.randrange(35))
    elif prng.random() < 0.15:
        value = prng.choice([set, frozenset])(prng.sample(LEAVES, 3))
    else:
        value = prng.choice(CONTAINERS)(parts[: prng.randrange(3)])
    earlier.append(value)
    return value


def make_irregular(record, choice):
    match choice:
        case 0:
            vars(record)["more"] = [1]
        case 1:
            object.__delattr__(record, "A")
        case 2:
            vars(record)["z"] = vars(record).pop("z", None)
        case 3 if type(record).__name__ in ("Data", "Attrs", "Model", "Ordinary"):
            record.A = record
        case 4:
            record.memo.append(2)
        case 5:
            record.model_fields_set.discard("A")
        case 6:
            vars(record)["__hidden"] = 1


CLASSES = ClassTable(Machine)
CODEC = ValueCodec(CLASSES)
ORDERED = ValueCodec(CLASSES)
ORDERED.keeps_order = True


def described(value):
    """Return a text that also shows shared objects, and the order of attributes."""
    return ORDERED.graph_text(value)[0] or ORDERED.dumps(value)


def as_argument(value):
    text = CODEC.dumps(value)
    return text, described(CODEC.loads(text))


def as_row(value, shares=True):
    rows = Rows().with_rows({(1, 1): (1, value)}, CODEC.for_rows(), shares)
    [text] = rows.groups()
    return text, rows.digest, described(CODEC.for_rows().loads(text))


def as_snapshot(value):
    text = b"".join(JsonSnapshot("Machine", {"value": value}, CODEC).chunks()).decode()
    return text, described(CODEC.loads(text))


USES = {
    "argument": as_argument,
    "row": as_row,
    "first-row": functools.partial(as_row, shares=False),
    "snapshot": as_snapshot,
    "hash": lambda value: run_steps(hash_steps({"value": value}, CODEC)),
    "result": lambda value: described(copy_result(value)),
    "inexact": ValueCodec(CLASSES, exact=False).dumps,
    "level-2": CODEC.at_level(Level.TAGGED_2).dumps,
}


def main(first, end):
    for seed in range(int(first), int(end)):
        prng = random.Random(seed)
        value = draw_value(prng, 3, [])
        with as_release(prng.choice([RELEASE_0_3, RELEASE_0_4, RELEASE_0_5])):
            for name, use in USES.items():
                try:
                    outcome = use(value)
                except Exception as error:
                    outcome = error
                print(seed, name, ascii(outcome))


if __name__ == "__main__":
    main(*sys.argv[1:])
