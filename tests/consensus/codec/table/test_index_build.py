"""The build of an index finds fields by their labels. It agrees with decoding each row."""

from __future__ import annotations

import enum
import functools
import random
from collections import Counter
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from itertools import chain
from typing import Any, NamedTuple
from uuid import UUID

import attrs
import pydantic
import pytest

from consensus import MethodMachine, Table, command
from consensus.codec.reading.fields import FieldReader
from consensus.codec.table import index, merging, parts, probes, rowtree
from consensus.codec.table.rows import SEPARATOR
from consensus.statemachine import run_steps

NOON = datetime(2030, 1, 1, 12, tzinfo=UTC)


class Color(enum.Enum):
    RED = 1
    BLUE = "a"


class Key(NamedTuple):
    a: int


@dataclass
class Inner:
    c: Any


@dataclass
class Data:
    a: Any
    b: Any
    note: Any


@attrs.define
class Slots:
    a: Any
    b: Any
    note: Any


class Model(pydantic.BaseModel):
    a: Any
    b: Any
    note: Any


@dataclass
class Renamed:
    __renamed_fields__ = {"old": "a"}  # noqa: RUF012
    a: Any
    b: Any
    note: Any


@dataclass(init=False)
class Cached:
    """Its rows lack the label of a declared field."""

    a: Any
    b: Any
    note: Any

    def __init__(self, a: Any, b: Any, note: Any) -> None:
        self.b, self.note = b, {"a": a}

    @functools.cached_property
    def a(self) -> int:  # type: ignore[no-redef]
        return 1


class Store(MethodMachine):
    def __init__(self) -> None:
        self.rows: Table[Any, Any] = Table()

    @command
    def fill(self, rows: Any) -> None:
        self.rows.update(rows)


TEXTS = ["", "ann", 'x"a":1', '"b":', "\\", '\\"', "}]", "é\n", "\U0001f600", "a", "__unset__"]
TEXTS += ['\n{"$":"class Data","$":{']
TIMES = [NOON, NOON + timedelta(microseconds=1), NOON.replace(year=1, fold=1)]
TIMES += [NOON.astimezone(timezone(timedelta(0), "GMT"))]
COLUMNS: list[list[Any]] = [
    TEXTS[:-2],
    TIMES,
    [0, -1, 7, 10**30],
    [True, False, None],
    [1, 1.5, 1e100, float("inf"), float("nan"), Decimal("1.5")],
    [*TIMES, None, NOON.replace(tzinfo=None), NOON.astimezone(timezone(timedelta(hours=2)))],
    [Color.RED, Color.BLUE, UUID(int=1), date(2030, 1, 1), b"\0", (1, "x"), [1], {2}],
    [Inner("x"), Inner(NOON), Inner(None), {"c": 1}, {"c": 1, 2: 3}, None],
    [[], [Inner(1), [Inner([2, 2])]], [{"c": {3}}, 4], frozenset({1, "x"}), [{"c": 1, 2: 3}]],
]
NOTES = [{"a": 1}, {'x"a': 1}, {"old": 2}, Data("inner", NOON, None), [{"b": NOON}], *TEXTS]
INDEXES = [["a"], [("b", "a"), "b"], [("a.c", "b")], ["missing", "a"]]


def random_rows(rng: random.Random, kind: Any) -> dict[Any, Any]:
    """Return rows that are mostly alike, so that some batches have an exception, and some none."""
    a, b = rng.choices(COLUMNS, k=2)
    rows = {}
    for number in range(rng.randrange(1, 30)):
        row = rows[number] = kind(a=rng.choice(a), b=rng.choice(b), note="")
        match rng.randrange(60):
            case 0 | 1 | 2:
                row.note = rng.choice(NOTES)
            case 3:
                del row.b
                row.note = {"b": 5}
            case 4:
                rows[number] = rng.choice([Inner(row), {"a": 1, "b": 2}, None])
            case 5:
                rows[Key(number)] = rows.pop(number)
            case 6:
                row.note = [shared := [1], shared]
    return rows


@pytest.mark.slow_variants
@pytest.mark.parametrize("kind", [Model, Data, Slots, Renamed, Cached])
def test_a_build_agrees_with_decoded_rows(kind: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(index, "STEP_ROWS", 4)
    monkeypatch.setattr(merging, "RUNS_MAX", 3)
    monkeypatch.setattr(merging, "SLICE_ENTRIES", 2)
    codec, rng = Store._raftyard_methods.codec.for_rows(), random.Random(1)
    for _ in range(100):
        store = Store()
        store.fill(random_rows(rng, kind))
        tree = store.rows._rows.tree
        rows = {key: codec.loads(text.partition(SEPARATOR)[2]) for key, text in rowtree.items(tree)}
        built = index.build_steps(tree, index.declared(rng.choice(INDEXES)), codec.fields)
        for fields, found in run_steps(built).items():
            values = {
                key: sum((parts.field_part(probes.value_in(row, path)) for path in fields), ())
                for key, row in rows.items()
            }
            expected = sorted(values[key] + parts.part_of(key) for key in rows)
            assert [entry for entry, _ in rowtree.items(found.tree)] == sorted(
                map(parts.collapsed, expected)
            )
            elements = [
                (number, entry)
                for number, each in sorted(found.elements.items())
                for entry, _ in rowtree.items(each)
            ]
            assert elements == sorted(chain.from_iterable(map(parts.element_entries, expected)))
            assert found.kinds == Counter(map(parts.kinds_in, values.values()))


@pytest.mark.parametrize("kind", [Model, Data, Slots, Renamed])
def test_a_build_parses_no_usual_row(kind: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    store = Store()
    store.fill({n: kind(a=Inner(Color.RED), b=NOON, note=f"note {n}") for n in range(3)})
    monkeypatch.delattr(FieldReader, "entries")
    assert list(store.rows.where(a__c=Color.RED).order_by("b", "note", reverse=True)) == [2, 1, 0]
