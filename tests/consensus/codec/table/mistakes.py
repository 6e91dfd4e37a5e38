"""Classes with common names, and correct and mistaken lookups in their tables."""

from __future__ import annotations

import enum
import random
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from ipaddress import IPv4Network
from pathlib import PurePosixPath
from typing import Any, Literal

import attrs
import pydantic

from consensus import MethodMachine, Table, command, query
from tests.consensus.codec.table.view_model import elements, rank

NOON = datetime(2030, 1, 1, 12, tzinfo=UTC)
CardStatus = enum.Enum("CardStatus", "NEW CAPTURED")
TransferStatus = enum.Enum("TransferStatus", "NEW RECEIVED")


class Line(pydantic.BaseModel):
    item: str
    name: int = 0


@dataclass
class Card:
    name: str
    status: CardStatus
    lines: list[Line]
    at: datetime | None = None
    network: IPv4Network = field(default=IPv4Network("10.0.0.0/8"))

    def __post_init__(self) -> None:
        self.size = len([line.item for line in self.lines])


@dataclass
class GiftCard(Card):
    code: Literal[1, 2] = 1


@attrs.define
class Transfer:
    name: str
    status: TransferStatus
    tags: set[str]
    path: PurePosixPath = attrs.field(default=PurePosixPath("a"))
    day: date = attrs.field(default=NOON.date())


@dataclass
class Paid:
    """An event with the names of rows, and another."""

    name: str
    hostname: str


class Undeclared(MethodMachine, label="1"):  # so the annotation in __init__ does not count
    def __init__(self, indexes: Any = None) -> None:
        self.rows: Table[int, Card | Transfer] = Table(indexes=indexes)

    @command
    def put(self, key: int, row: Card | Transfer | None, lookup: Any = ()) -> Any:
        if row is None:
            self.rows.pop(key, None)
        else:
            self.rows[key] = row
        return self.look(*lookup) if lookup else None

    @query
    def look(self, equal: dict[str, Any], ordered: Sequence[str] = ()) -> Any:
        try:
            return list(self.rows.where(**equal).order_by(*ordered))
        except TypeError as error:
            return str(error)


class Declared(Undeclared):
    rows: Table[int, Card | Transfer]


RIGHT: dict[str, list[Any]] = {
    "name": ["a", "b"],
    "status": [CardStatus.NEW, TransferStatus.NEW, TransferStatus.RECEIVED],
    "lines.item": ["a", "b"],
    "lines.name": [0],
    "at": [NOON, None],
    "size": [0, 1],
    "code": [1, None],
    "tags": ["a", "b"],
    "day": [NOON.date()],
}
WRONG_NAMES = ["host", "item", "lines.hostname", "lines.tags", "name.name", "day.year"]
WRONG_NAMES += ["network.version", "status.name", "tags.item", "Name"]
VALUES = [None, "a", 1, NOON, NOON.date(), NOON.replace(tzinfo=None), CardStatus.NEW]
SORTABLE = ["name", "-status", "at", "-size", "day"]
UNSORTABLE = ["path", "tags", "lines", "-lines.item"]


def new_row(rng: random.Random) -> Any:
    name, items = rng.choice("ab"), rng.choices("abc", k=rng.randrange(3))
    if rng.random() < 0.5:
        return Transfer(name, rng.choice([*TransferStatus]), set(items))
    lines = [Line(item=item) for item in items]
    kind = rng.choice([Card, GiftCard])
    return kind(name, rng.choice([*CardStatus]), lines, rng.choice([None, NOON]))


def read(value: Any, name: str) -> Any:
    if isinstance(value, list | set):
        return [each for element in value for each in elements(read(element, name))]
    step, _, rest = name.partition(".")
    return read(getattr(value, step, None), rest) if name else value


def loop(rows: dict[int, Any], equal: dict[str, Any], ordered: list[str]) -> list[int]:
    found = sorted(rows)
    for name, value in equal.items():
        found = [key for key in found if value in elements(read(rows[key], name))]
    for name in reversed(ordered):
        ranks = {key: rank(read(rows[key], name.lstrip("-"))) for key in found}
        found.sort(key=ranks.__getitem__, reverse=name.startswith("-"))
    return found


PROGRAM = """
from dataclasses import dataclass
from consensus import MethodMachine, Table, command, source_label

@dataclass
class Address:
    city: str

@dataclass
class Card:
    __renamed_fields__ = {"holder": "number"}
    number: int
    address: Address | None = None
    fee = property(len)

@dataclass
class Transfer:
    iban: str
    holder: str
    fee: int

class Bank(MethodMachine, label=LABEL):
    def __init__(self):
        self.payments: Table[int, Card | Transfer] = Table()

    @command
    def count(self, name):
        self.payments[1] = Card(1)
        return len(self.payments.where(**{name: "a"}))
"""
