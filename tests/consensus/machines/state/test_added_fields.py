"""Rows that are kept as texts, also with new fields, equal those of decoding and encoding."""

import contextlib
import json
import sys
import types
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from random import Random
from typing import NamedTuple
from uuid import UUID

import pytest

from consensus import Table
from consensus.codec.state.reader import KeptGroup, read_steps
from consensus.codec.state.snapshot import JsonSnapshot
from consensus.codec.table import rows, rowtree
from consensus.machines.state.added_fields import AddedFields
from consensus.machines.state.stored_rows import classes_to_decode, replace_groups
from consensus.services.descriptions.shapes import shapes_of
from consensus.statemachine import run_steps

SOURCE = """
import enum
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any, Generic, NamedTuple, TypeVar
import attrs
from pydantic import BaseModel, Field
from consensus import MethodMachine

class Colour(enum.Enum):
    RED = "red"

@dataclass(eq=False)
class Note:
    text: str = ""

{decorator}
class Empty{bases}:
    "Without fields."
    {empty}

{decorator}
class Part{bases}:
    count: Any = 0
    name: Any = ""
    {part}

{decorator}
class Row{bases}:
    name: Any = ""
    lines: Any = None
    placed: Any = None
    {row}

class Machine(MethodMachine):
    pass
"""


class Kind(NamedTuple):
    decorator: str = ""
    bases: str = ""
    factory: str = "field(default_factory={})"


PLAIN_KINDS = {
    "dataclass": Kind("@dataclass"),
    "frozen": Kind("@dataclass(frozen=True)"),
    "slots": Kind("@dataclass(slots=True)"),
    "attrs": Kind("@attrs.define", factory="attrs.Factory({})"),
    "attrs-dict": Kind("@attrs.frozen(slots=False)", factory="attrs.Factory({})"),
    "pydantic": Kind(bases="(BaseModel)", factory="Field(default_factory={})"),
}
KINDS = PLAIN_KINDS | {
    "extra": Kind(bases="(BaseModel, extra='allow')", factory="Field(default_factory={})"),
    "hashed": Kind("@attrs.frozen(cache_hash=True)", factory="attrs.Factory({})"),
    "tuple": Kind(bases="(NamedTuple)", factory="()"),
}
NEW_FIELDS = [
    "",
    "gift: bool = False",
    "A: int = 1; B: float = 1e100; zy: Any = None; zz: str = 'é\"],[\\n'",
    "names: Any = ('name', Decimal('1.0')); m: Colour = Colour.RED",
    "tags: Any = {list}; notes: Any = {dict}; seen: Any = {set}; note: Any = {Note}",
    "part: Any = {Part}; größe: int = 2",
]
TEXTS = [
    *("],[", "[", "]", "{", "}}", '"', "\\", '\\"', '"},', "é\n", "\ud800", "gift", ',"name":'),
    *(']]},{"$":"rows","$":[', '{"$":"class Row","$":{', ' Row"', " Row[", 'set","$":['),
]
KEYS = [
    lambda number: UUID(int=number * 3**70),
    lambda number: number - 5,
    lambda number: f'"],[{number}',
    lambda number: (date.fromordinal(number + 1), f"{number},"),
    lambda number: [UUID(int=number), Decimal(number), b"%d" % number][number % 3],
]


class Program:
    def __init__(self, kind, row="", part="", empty="", source=SOURCE):
        names = "list", "dict", "set", "Note", "Part"
        factories = {name: kind.factory.format(name) for name in names}
        fields = {"row": row, "part": part, "empty": empty}
        fields = {name: text.format(**factories) for name, text in fields.items()}
        self.module = sys.modules["generated_rows"] = types.ModuleType("generated_rows")
        exec(source.format(**kind._asdict(), **fields), vars(self.module))
        self.codec = self.module.Machine._raftyard_methods.codec
        description = {"release": "0.8.0", "classes": shapes_of(self.codec)}
        self.description = json.loads(json.dumps(description))

    def snapshot(self, content):
        table = Table(content)
        table._shares = True  # as if a command had stored the rows
        return list(JsonSnapshot("Machine", {"rows": table}, self.codec).chunks())

    def content(self, chunks):
        content = run_steps(read_steps(chunks, self.codec))["rows"]._rows
        return list(rowtree.items(content.tree)), content.digest


@pytest.fixture(autouse=True)
def small_groups(monkeypatch):
    monkeypatch.setattr(rows, "GROUP_CHARACTERS", 1000)
    yield
    sys.modules.pop("generated_rows", None)


def compare(old, chunks, new):
    """Compare with decoding and encoding; return the share of rows that were not decoded."""
    changed = classes_to_decode(old.description, new.description)
    added = AddedFields(changed, old.description, new.description, new.codec)
    replaced = list(replace_groups(chunks, added.other_classes, added.written_into))
    items, digest = new.content(chunks)
    assert new.content(replaced) == (items, digest)
    return sum(len(each.pairs) for each in replaced if type(each) is KeptGroup) / len(items)


def usual_row(module, rng):
    lines = [module.Part(count=rng.randrange(20), name="a part") for _ in range(rng.randrange(3))]
    placed = datetime(2030, 1, 1, tzinfo=UTC) + timedelta(milliseconds=rng.randrange(10**6))
    other = rng.choice(
        [
            placed,
            placed.astimezone(timezone(timedelta(hours=2))),
            *(None, -1.5, 10**5000, [[1], [2]], {1, 12}, {UUID(int=1)}, module.Empty()),
            {"name": " Row", "$": {"gift": 2}},
            {1: module.Part(), 2: [[], []]},
            Table({1: module.Part()}),
            module.Row(name=module.Row()),
        ]
    )
    name = rng.choice([*(text for text in TEXTS if text != " Row["), *["ann"] * 40])
    return module.Row(name=name, lines=lines, placed=other)


def odd_row(module, rng):
    row = module.Row(name=rng.choice(TEXTS), lines=[module.Part()])
    with contextlib.suppress(AttributeError, TypeError):
        match rng.randrange(6):
            case 0:
                vars(row)[rng.choice(["a", "gift", "zz", "zzz"])] = 1
            case 1:
                object.__delattr__(row, "placed")
            case 2:
                row.lines.extend([[]] * 2)  # one object in two places
            case 3:
                row.lines.append({module.Part(name=1), module.Part(name=12)})
            case 4:
                return rng.choice([5, row.lines, rng.choice(TEXTS)])
    return row


@pytest.mark.slow_variants
@pytest.mark.parametrize("fields", NEW_FIELDS, ids=range(len(NEW_FIELDS)))
@pytest.mark.parametrize("name", KINDS)
def test_texts_and_hashes_are_those_of_decoding_and_encoding(name, fields):
    kind, rng = KINDS[name], Random(f"{name} {fields}")
    old = Program(kind)
    key = rng.choice(KEYS)
    usual = old.snapshot({key(n): usual_row(old.module, rng) for n in range(40)})
    makers = [usual_row, usual_row, odd_row]
    odd = old.snapshot({key(n): rng.choice(makers)(old.module, rng) for n in range(90)})
    part = rng.choice(NEW_FIELDS[:3]) if fields else ""
    new = Program(kind, row=fields, part=part, empty=rng.choice(NEW_FIELDS[:3]) if part else "")
    kept_share = compare(old, usual, new)
    assert kept_share == 1 or (fields and name not in PLAIN_KINDS)
    compare(old, odd, new)


@pytest.mark.parametrize("name", PLAIN_KINDS)
def test_a_nested_record_gets_a_field_that_the_outer_one_has(name):
    old = Program(KINDS[name])
    chunks = old.snapshot({n: usual_row(old.module, Random(n)) for n in range(20)})
    assert compare(old, chunks, Program(KINDS[name], part="placed: Any = None")) == 1


def test_a_field_can_change_the_order_of_a_set():
    old = Program(KINDS["frozen"])
    chunks = old.snapshot({1: {old.module.Part(name=1), old.module.Part(name=12)}})
    assert compare(old, chunks, Program(KINDS["frozen"], part="z: int = 0")) == 0


def test_a_dropped_field_gets_its_values_back():
    old = Program(KINDS["dataclass"])
    row = old.module.Row()
    row.gift = True
    chunks = old.snapshot({1: row})
    assert compare(old, chunks, Program(KINDS["dataclass"], row="gift: bool = False")) == 0


def test_a_default_that_records_share_is_not_copied():
    old = Program(KINDS["dataclass"])
    shared = []
    parts = [old.module.Part(), old.module.Part()]
    chunks = old.snapshot({1: [shared, shared], 2: "x" * 1000, 3: parts})
    assert compare(old, chunks, Program(KINDS["dataclass"], part="note: Any = Note()")) == 0


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("    lines: Any = None\n", "    gift: int = 0\n"),
        (
            "    lines: Any = None\n",
            "    z: int = 0\n    __renamed_fields__ = dict(lines='z')\n",
        ),
        ("{decorator}\nclass Row{bases}:", "class Row(BaseModel):\n    gift: int = 0"),
        ("{decorator}\nclass Row", "@dataclass(slots=True)\nclass Row"),
        ("class Machine", "Row.__name__ = 'Order'\nOrder = Row\nclass Machine"),
    ],
)
def test_other_changes_are_decoded(before, after):
    old = Program(KINDS["dataclass"])
    chunks = old.snapshot({1: old.module.Row()})
    new = Program(KINDS["dataclass"], source=SOURCE.replace(before, after))
    assert compare(old, chunks, new) == 0
