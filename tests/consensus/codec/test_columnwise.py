"""A result that is decoded by columns equals the result of the ordinary decoder."""

from __future__ import annotations

import enum
import random
from collections import defaultdict
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any, NamedTuple

import attrs
import pydantic
import pytest

from consensus import InvalidValue, MethodMachine, Table
from consensus.codec.columnwise import loads_columnwise
from tests.counting import lines_of

NOON = datetime(2030, 1, 1, 12, tzinfo=UTC)


class Color(enum.Enum):
    RED = "red"
    PAIR = (1, 2)


class Point(NamedTuple):
    b: Any
    a: Any


@dataclass
class Plain:
    b: Any
    a: Any = 7


@attrs.frozen
class Slots:
    b: Any
    a: Any


class Model(pydantic.BaseModel):
    b: Any
    a: Any = None


class Private(Model):
    _seen: int = 0


class Machine(MethodMachine): ...


CODEC = Machine._raftyard_methods.codec
LEAVES = [None, 1, 2.5, True, 'x{"$":"', b"\0", Color.RED, Color.PAIR, Decimal(1), date(2030, 1, 1)]
LEAVES += [NOON, NOON.replace(fold=1), NOON.replace(tzinfo=None), {1, 2}, [], {}, ("x", UTC, 0)]
LEAVES += [
    NOON.astimezone(timezone(timedelta(hours=1))),
    NOON.astimezone(timezone(timedelta(), "Z")),
]


def new_value(rng: random.Random, leaves: list[Any], depth: int = 3) -> Any:
    if not depth:
        return rng.choice(leaves)
    b, a = (new_value(rng, leaves, rng.randrange(depth)) for _ in range(2))
    values = [kind(b=b, a=a) for kind in (Point, Plain, Slots, Model, Private, dict)]
    values += [Model(b=b), [b, a], (b,), {1: b}, defaultdict(list, b=b), Table({1: b})]
    return rng.choice(values)


@pytest.mark.parametrize("seed", range(20))
def test_both_decoders_agree(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    rng = random.Random(seed)
    leaves = rng.sample(LEAVES, 4)
    text = CODEC.dumps({number: new_value(rng, leaves) for number in range(40)})
    expected = CODEC.loads(text)
    with monkeypatch.context() as patched:
        patched.delattr(type(CODEC), "loads")
        found = loads_columnwise(CODEC, text)
    assert CODEC.dumps(found) == text
    assert repr(found) == repr(expected)


@pytest.mark.parametrize("content", [{"$": "x"}, {"$": "tuple", "a": []}, {"\x7f": "set", "$": []}])
def test_data_is_not_mistaken_for_a_tag(content: dict[str, Any]) -> None:
    value = [Plain(content) for _ in range(50)]
    assert loads_columnwise(CODEC, CODEC.dumps(value)) == value


def test_records_of_another_release_are_read_as_usual() -> None:
    text = CODEC.dumps([Plain(number, 1) for number in range(50)])
    assert loads_columnwise(CODEC, text.replace(',"a":1', ""))[3] == Plain(3, 7)
    assert vars(loads_columnwise(CODEC, text.replace('"a"', '"c"'))[3]) == {"b": 3, "c": 1, "a": 7}
    with pytest.raises(InvalidValue, match="does not know the class Other"):
        loads_columnwise(CODEC, text.replace("Plain", "Other"))


def test_the_work_in_python_does_not_grow_with_equal_records() -> None:
    texts = [CODEC.dumps([Model(b=Plain(n), a=NOON) for n in range(size)]) for size in (50, 500)]
    loads_columnwise(CODEC, texts[0])
    few, many = (lines_of(loads_columnwise, CODEC, text) for text in texts)
    assert many < 2 * few
