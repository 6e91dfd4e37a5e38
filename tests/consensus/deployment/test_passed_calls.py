"""A call passes without a check only if its values cannot change the check's result."""

import enum
from dataclasses import dataclass
from datetime import UTC, datetime
from fractions import Fraction
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest

from consensus import MethodMachine
from consensus.deployment.passed_calls import FORMS_MAX, PassedCalls
from consensus.machines.signatures.encoding import Call
from consensus.services.descriptions.shapes import shapes_of

Size = enum.Enum("Size", {"S": 1, "M": 2, "L": "l", "X": "x", "A": (1, 2), "B": (1, 3)})


@dataclass
class Line:
    item: Any


@dataclass
class Hashed:
    item: Any

    def __hash__(self):
        return hash(Fraction(1, self.item))


class Shop(MethodMachine):
    pass


CODEC = Shop._raftyard_methods.codec


def call(value, name="value", method="expire", **options):
    return Call(method, {name: value}, checked=True, **options).encode(CODEC).decode()


def passes(first, second):
    passed = PassedCalls(shapes_of(CODEC))
    assert first not in passed
    passed.add(first)
    return second in passed


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (1, -20),
        (1.5, 1e100),
        ("a", '","checked":true,{"$":"class Size","$":1}\\'),
        (',"checked":true', "é"),
        (UUID(int=1), UUID(int=2)),
        ((1, "a"), (2, "b")),
        (datetime(2030, 1, 1, tzinfo=UTC), datetime(2031, 2, 3, 4, tzinfo=UTC)),
        ([Line("a"), Size.S], [Line("b"), Size.S]),
    ],
)
def test_other_values_of_the_same_types_pass(first, second):
    assert passes(call(first), call(second))


@pytest.mark.parametrize(
    ("first", "second"),
    [
        *((1, other) for other in (1.5, 1e100, "1", True, None, [1])),
        ("a", UUID(int=1)),
        (Line(1), Line("a")),
        ({"a": 1}, {"b": 1}),
        (Size.S, Size.M),
        (Size.L, Size.X),
        (Size.A, Size.B),
        (Hashed(1), Hashed(0)),
        ({1, 2}, {1, 3}),
        (ZoneInfo("Europe/Oslo"), ZoneInfo("Europe/Rome")),
    ],
)
def test_a_value_that_can_decide_is_checked(first, second):
    assert not passes(call(first), call(second))


@pytest.mark.parametrize(
    "other", [{"name": "other"}, {"method": "other"}, {"defaults": {"more": "2"}}]
)
def test_another_signature_is_checked(other):
    defaults = {"defaults": {"more": "1"}}
    assert not passes(call(1, **defaults), call(1, **(defaults | other)))


def test_the_number_of_forms_is_limited():
    passed = PassedCalls({})
    calls = [call([0] * length) for length in range(2 * FORMS_MAX)]
    for each in calls:
        passed.add(each)
    assert sum(each in passed for each in calls) == FORMS_MAX
