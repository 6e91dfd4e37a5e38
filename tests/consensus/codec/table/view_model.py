"""Random rows and lookups, and the plain loop that views must agree with."""

from __future__ import annotations

import copy
import enum
import functools
import random
import weakref
from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from ipaddress import IPv4Address, IPv4Network, IPv6Address
from pathlib import PurePosixPath
from typing import Any, NamedTuple
from uuid import UUID

import attrs
import pydantic
import pytest

from consensus import MethodMachine, Refused, Table, command, query
from consensus.codec.table.keys import order_of

NOON = datetime(2030, 1, 1, 12, tzinfo=UTC)


class Color(enum.Enum):
    RED = 1
    BLUE = 2


class Shape(enum.Enum):
    ROUND = 1


class Name(enum.StrEnum):
    ANN = "ann"


class Point(NamedTuple):
    a: Any
    b: Any


@dataclass
class Plain:
    a: Any
    b: Any
    inner: Any = None
    others: list[Any] = field(default_factory=list)


@attrs.define
class Slots:
    a: Any
    b: Any
    inner: Any = None


class Model(pydantic.BaseModel, validate_assignment=True):
    a: Any
    b: Any
    inner: Any = None


@dataclass
class Renamed:
    __renamed_fields__ = {"old": "a"}  # noqa: RUF012
    a: Any
    b: Any
    inner: Any = None


@dataclass
class Lacking:
    b: Any


@dataclass
class Cached:
    b: Any

    @functools.cached_property
    def a(self) -> int:
        return 1


class Boxed:
    """Keeps the value of a field in a list."""

    def __get__(self, record: Any, kind: Any = None) -> Any:
        return None if record is None else record.box[0]

    def __set__(self, record: Any, value: Any) -> None:
        vars(record).setdefault("box", [None])[0] = value


@dataclass
class Managed:
    b: Any
    a: Any = Boxed()


class Ordinary:
    b = "ann"

    def __init__(self, a: Any, b: Any, inner: Any) -> None:
        self.a, self.inner = a, inner
        if b != "ann":
            self.b = b


KEYS = [*range(150), *"abc", (1, "x"), (1, None), (Color.RED, 2), None, Color.BLUE, NOON, 0.5]
VALID = [None, 0, 1, 1.0, True, 2.5, Decimal("2.5"), 10**30, "ann", Name.ANN, 'x"a":', b"\0"]
VALID += [UUID(int=1), date(2030, 1, 1), NOON, NOON.replace(tzinfo=None), timedelta(1), "bob"]
VALID += [Color.RED, Color.BLUE, (1, "x"), Point(1, "x"), (), float("inf"), Shape.ROUND, time(8)]
VALID += [IPv4Address(9), IPv4Address(10), IPv6Address(1), IPv4Network("10.0.0.0/8")]
VALID += [NOON.astimezone(timezone(timedelta(hours=2))), NOON + timedelta(microseconds=1)]
VALID += [Fraction(1), Fraction(1, 3), Fraction(5, 2), (Fraction(1, 3), "ann"), (None, (1, 1.0))]
VALID += [Point(Fraction(1), "x"), (Point(1, "x"), Color.RED)]
INVALID = [float("nan"), Decimal("NaN"), [1], {"$": "x"}, {1}, (1, [2]), Lacking(1)]
INVALID += [PurePosixPath("a"), time(8, tzinfo=UTC), {1: 2}]
LISTS = [[], [1, 1.0, "ann"], [None, [2, Color.RED]], {2, "ann"}, set(), [1, (1, "x")]]
LISTS += [[Fraction(1), 1], ({2}, "ann")]
FIELDS = ["a", "b", "inner.a", "inner.b"]


def new_value(rng: random.Random) -> Any:
    return copy.deepcopy(rng.choice(rng.choices([INVALID, LISTS, VALID], [1, 3, 25])[0]))


def new_inner(rng: random.Random) -> Any:
    if rng.random() < 0.25:
        return rng.choice([list, tuple])(new_row(rng, 1) for _ in range(rng.randrange(3)))
    return new_row(rng, 1)


def new_row(rng: random.Random, depth: int = 0) -> Any:
    values = {"a": new_value(rng), "b": rng.choice([1, 2, "ann", None])}
    values["inner"] = None if depth else new_inner(rng)
    kinds: list[Callable[..., Any]] = [Plain, Slots, Model, Renamed, Ordinary, dict]
    kinds += [lambda **it: defaultdict(list, it), lambda a, b, inner: Lacking(b), lambda **_: 7]
    kinds += [lambda a, b, inner: Point(a, b), lambda **it: Plain(**it, others=[it["inner"]])]
    kinds += [lambda a, b, inner: Cached(b), lambda a, b, inner: Managed(b, a)]
    kinds += [lambda **it: {**it, 1: 2}]
    return rng.choice(kinds)(**values)


def value_at(row: Any, name: str) -> Any:
    """Return the value of a field, or a list of the values that lists and sets on its path have."""
    if isinstance(row, list | set) or (name and type(row) is tuple):
        found = [value_at(element, name) for element in row]
        return [each for value in found for each in elements(value)]
    if not name:
        return row
    step, _, rest = name.partition(".")
    if type(row) is Cached and step == "a":
        return None
    return value_at(row.get(step) if isinstance(row, dict) else getattr(row, step, None), rest)


def elements(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


def compared(value: Any, wanted: Any) -> list[Any]:
    """Return the values with which ``where`` compares its argument."""
    if isinstance(wanted, tuple) or type(value) not in (list, set, tuple):
        return elements(value)
    return [each for item in value for each in compared(item, wanted)]


def inner_of(row: Any) -> Any:
    return row.get("inner") if isinstance(row, dict) else getattr(row, "inner", None)


def rank(value: Any) -> Any:
    if isinstance(value, IPv4Address | IPv6Address):
        return 11, value.version, value
    if isinstance(value, IPv4Network):
        return 12, value
    if isinstance(value, time) and not value.tzinfo:
        return 13, value
    try:
        return order_of(value, with_fractions=True)
    except TypeError:
        return (99,)


def kind_of(value: Any) -> Any:
    return type(value) if isinstance(value, Color | Shape) else rank(value)[0]


def change_in_place(rng: random.Random, row: Any) -> None:
    row = row() if isinstance(row, weakref.ref) else row
    name = rng.choice(["a", "b", "inner"])
    value = new_inner(rng) if name == "inner" else new_value(rng)
    holder = inner_of(row) if name != "inner" and rng.random() < 0.4 else row
    if type(holder) in (list, tuple) and holder and rng.random() < 0.5:
        holder = rng.choice(holder)
    if isinstance(holder, list):
        holder[:] = [*holder[1:], new_row(rng, 1)]
    elif isinstance(holder, dict):
        holder[name] = value
    elif isinstance(getattr(holder, name, None), set) and name != "inner":
        getattr(holder, name).symmetric_difference_update({rng.choice([2, "ann"])})
    elif type(old := getattr(holder, name, None)) is tuple and old and type(old[0]) is set:
        old[0].symmetric_difference_update({1})
    elif hasattr(holder, name) and not isinstance(holder, tuple):
        setattr(holder, name, value)


class Selection:
    """Random arguments of a view, and the results for a table and for a dictionary."""

    def __init__(self, rng: random.Random) -> None:
        names = rng.sample(FIELDS, rng.randrange(4))
        count = rng.randint(max(0, len(names) - 2), len(names))
        values = [1, "ann", None, *(VALID if rng.random() < 0.4 else ())]
        self.equal = {name: rng.choice(values) for name in names[:count]}
        self.order = {name: rng.random() < 0.4 for name in names[count:]}
        """Whether each field is descending."""
        limits = [(None, None)] * 4 + [(1, None), (None, 2.5), (0, 99), ("b", None), (None, NOON)]
        limits += [
            (Fraction(1, 2), 2.5),
            (2, 1),
            *([((1,), None), (IPv4Address(10), None)] if self.order else []),
        ]
        self.start, self.stop = rng.choice(limits)
        self.reverse, self.limit = rng.random() < 0.5, rng.choice([1, 7, 50])
        self.grouped = rng.choice(FIELDS)

    def view(self, table: Table[Any, Any], backwards: bool = False) -> Any:
        names = ["-" * is_descending + name for name, is_descending in self.order.items()]
        found, reverse = table.where(**self.equal), self.reverse != backwards
        return found.order_by(*names, start=self.start, stop=self.stop, reverse=reverse)

    def equal_keys(self, rows: dict[Any, Any]) -> list[Any]:
        def matches(row: Any, name: str) -> bool:
            wanted = self.equal[name]
            return rank(wanted) in map(rank, compared(value_at(row, name), wanted))

        return [key for key, row in rows.items() if all(matches(row, name) for name in self.equal)]

    def keys(self, rows: dict[Any, Any]) -> list[Any]:
        def place(name: str, key: Any) -> Any:
            return rank(value_at(rows[key], name) if name else key)

        found, first = sorted(self.equal_keys(rows), key=rank), next(iter(self.order), "")
        for limit, is_start in (self.start, True), (self.stop, False):
            if limit is not None:
                at = rank(limit)
                found = [k for k in found if place(first, k)[0] == at[0]]
                found = [k for k in found if (place(first, k) >= at) == is_start]
        for name, is_descending in reversed(self.order.items()):
            found.sort(key=functools.partial(place, name), reverse=is_descending)
        return found[::-1] if self.reverse else found

    def is_mistake(self, rows: dict[Any, Any]) -> bool:
        columns = {name: [value_at(row, name) for row in rows.values()] for name in FIELDS}
        if any({*map(kind_of, columns[name])} - {0} == {99} for name in self.order):
            return True
        wanted, limit = dict(self.equal), self.stop if self.start is None else self.start
        if self.order or None not in rows:  # such a key fits each limit
            wanted[next(iter(self.order), "")] = limit
        for name, value in wanted.items():
            column = columns[name] if name else rows
            if name in self.equal:
                column = [compared(found, value) for found in column]
            kinds = {kind_of(each) for found in column for each in elements(found)} - {0}
            if kinds and value is not None and kind_of(value) not in kinds:
                return True
        return False

    def check(self, table: Table[Any, Any], rows: dict[Any, Any], rng: random.Random) -> Any:
        view, expected = self.view(table), self.keys(rows)
        if self.is_mistake(rows):
            with pytest.raises(TypeError, match=r"Convert|have no order"):
                len(view)
            return "kind"
        size = len(view)
        assert (size, bool(view), list(view)) == (len(expected), bool(expected), expected)
        assert list(reversed(view)) == expected[::-1]
        assert [(key in view) == (key in expected) for key in rng.sample(KEYS, 5)] == [True] * 5
        paged, cursors = [], [None]
        while rng.random() < 0.7 and (cursors[-1] or len(cursors) == 1):
            page, cursor = view.page(self.limit, cursors[-1])
            assert list(page) == expected[len(paged) :][: self.limit]
            paged += page
            assert (cursor is None) == (len(paged) == size)
            cursors.append(cursor)
        if expected:
            at = rng.randrange(size)
            earlier, _ = self.view(table, backwards=True).page(5, view.cursor(expected[at]))
            assert list(earlier) == expected[:at][::-1][:5]
        grouped = (elements(value_at(rows[k], self.grouped)) for k in self.equal_keys(rows))
        counts = Counter(each for values in grouped for each in {*map(rank, values)})
        try:
            found = table.where(**self.equal).count_by(self.grouped)
        except TypeError:
            assert (99,) in counts
            return cursors
        assert [(rank(value), count) for value, count in found.items()] == sorted(counts.items())
        return cursors, [(type(value), count) for value, count in found.items()]


def hold(rng: random.Random, table: Any, rows: dict[Any, Any], key: Any, held: list[Any]) -> None:
    """Keep something through which a row can change, or nothing."""
    ways: list[Callable[[Any], Any]] = [lambda row: row, inner_of]
    ways += [lambda row: None]
    if type(rows[key]) in (Plain, Ordinary):
        ways += [vars, weakref.ref]
    way = rng.choice(ways)
    held.append((way(table[key]), way(rows[key])))


def operate(rng: random.Random, table: Any, rows: dict[Any, Any], held: list[Any]) -> Any:
    """Apply one random operation to a table and to a dictionary."""
    seed, key, step = rng.random(), rng.choice(KEYS), rng.random()
    if step < 0.35:
        for each in table, rows:
            each[key] = new_row(random.Random(seed))
        hold(rng, table, rows, key, held)
    elif step < 0.43:
        assert (table.pop(key, None) is None) == (rows.pop(key, None) is None)
    elif step < 0.55 and key in rows:
        hold(rng, table, rows, key, held)
    elif step < 0.72 and held:  # without any use of the table
        for row in rng.choice(held):
            change_in_place(random.Random(seed), row)
        if rng.random() < 0.2:
            del held[0]
    elif step < 0.75:  # a loop that changes the fields by which it runs
        selection = Selection(rng)
        if (expected := selection.keys(rows)) and not selection.is_mistake(rows):
            visited = []
            for key, row in selection.view(table).items():
                visited.append(key)
                for each in row, rows[key]:
                    change_in_place(random.Random(seed + len(visited)), each)
            assert visited == expected
    elif step < 0.7505:
        for each in table, rows:
            each.clear()
            each.update(copy.deepcopy(ANY_ROW))
    else:
        return Selection(rng).check(table, rows, rng)
    return None


ANY_ROW: dict[Any, Any] = {"z": {}}
"""A table without an annotation accepts each name while it has a dictionary."""
MODELS: dict[int, dict[str, dict[Any, Any]]] = {}
INDEXES: list[Any] = ["a", ("b", "a"), ("inner.a", "b"), ("inner__b", "a", "b")]


class Store(MethodMachine, atomic=True):
    """Has a table as an attribute, and one in a row."""

    rows: Table[Any, Any]

    def __init__(self, indexes: list[Any] | None = None) -> None:
        self.rows = Table(indexes=indexes)
        self.outer: Table[str, Table[Any, Any]] = Table({"nested": Table(ANY_ROW, indexes=indexes)})

    def _table(self, name: str) -> Table[Any, Any]:
        return self.rows if name == "rows" else self.outer[name]

    @command
    def run(self, name: str, seed: float, fails: bool) -> Any:
        rng, held, rows = random.Random(seed), list[Any](), MODELS[id(self)][name]
        found = [operate(rng, self._table(name), rows, held) for _ in range(rng.randrange(30))]
        if fails:
            raise Refused("undo")
        return found

    @query
    def read(self, name: str, seed: float) -> Any:
        rng = random.Random(seed)
        return Selection(rng).check(self._table(name), MODELS[id(self)][name], rng)


def run_and_read(store: Store, name: str, seed: float, fails: bool) -> Any:
    models, result = MODELS[id(store)], None
    before = copy.deepcopy(models[name]) if fails else {}
    try:
        result = store.run(name, seed, fails)
    except Refused:
        models[name] = before
    return result, store.read(name, seed)
