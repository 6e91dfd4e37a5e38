"""Correct machines. Members import this module, so it does not import ``chaos``."""

import enum
import json
from collections import defaultdict
from dataclasses import dataclass
from decimal import Decimal
from typing import NamedTuple

import attrs

from consensus import MethodMachine, Refused, StateMachine, Table, command, context, query
from consensus.machines.machine_set import MachineSet
from consensus.statemachine import BytesSnapshot
from examples.counter import Counter


class Store(MethodMachine):
    """Its methods and parameters have names that the harness uses too."""

    def __init__(self):
        self.data = {}

    @command
    def put(self, key: int, value: str, method: str, process: int) -> None:
        self.data[key] = value

    @command
    def get(self, key: int):
        return self.data.pop(key, None)

    @query
    def read(self, key: int):
        return self.data[key]


class Room(MethodMachine):
    def __init__(self):
        self.guests = set()

    @command
    def enter(self, guests: list[str]) -> set[str]:
        self.guests.update(guests)
        return self.guests

    @command
    def dismiss(self) -> str:
        if not self.guests:
            raise Refused("empty")
        self.guests.remove(first := min(self.guests))
        return first

    @query
    def names(self):
        """The codec does not support this result."""
        return dict.fromkeys(sorted(self.guests)).keys()


class Fund(MethodMachine):
    def __init__(self):
        self.total = Decimal(0)

    @command
    def give(self, amount: Decimal) -> Decimal:
        self.total += amount
        return self.total

    @query
    def share(self, people: int) -> Decimal:
        if not people:
            raise ValueError("nobody")
        return self.total / people


class Colour(enum.Enum):
    RED = "red"


class Point(NamedTuple):
    x: int
    y: int


@dataclass
class Parcel:
    colour: Colour
    places: list[Point]


@attrs.frozen
class Label:
    words: frozenset[str]


class Note:
    """It has neither ``__eq__`` nor ``__repr__``."""

    def __init__(self, text):
        self.text = text


class Box(MethodMachine):
    def __init__(self):
        self.value = None

    @command
    def swap(self, value, number: int):
        previous = self.value
        self.value = value
        return previous

    @query
    def look(self):
        return self.value


class Plant(Counter):
    """Its timers continue after the load has ended."""

    def __init__(self):
        super().__init__()
        self.polls = 0

    @command
    def add(self, amount: int) -> int:
        context.schedule(self.poll, every=0.5, key=self.value % 20)
        return super().add(amount)

    @command
    def poll(self) -> None:
        self.polls += 1


class TableInventory(MethodMachine):
    def __init__(self):
        self.pieces = Table()

    @command
    def deliver(self, item: str, count: int) -> int:
        self.pieces.setdefault(item, []).extend(context.uuid4() for _ in range(count))
        return self.stock(item)

    @command
    def sell(self, item: str, count: int) -> int:
        if count > self.stock(item):
            raise Refused("sold out")
        del self.pieces[item][:count]
        return self.stock(item)

    @query
    def stock(self, item: str) -> int:
        return len(self.pieces.get(item, ()))


class Tally(MethodMachine):
    """A counter with its own form of snapshots."""

    def __init__(self):
        self.counts = defaultdict(int)

    @command
    def add(self, amount: int) -> int:
        self.counts[amount] += 1
        return self.read()

    @query
    def read(self) -> int:
        return sum(amount * count for amount, count in self.counts.items())

    def dump_state(self):
        return {str(amount): count for amount, count in self.counts.items()}

    def load_state(self, state):
        self.counts = defaultdict(int, {int(amount): count for amount, count in state.items()})


class PlainCounter(StateMachine):
    def __init__(self):
        self.value = 0

    def apply(self, entry):
        self.value += json.loads(entry.command)["args"]["amount"]
        return self.value

    def query(self, request):
        return self.value

    def snapshot(self):
        return BytesSnapshot(str(self.value).encode())

    def restore(self, data):
        self.value = int(data)


def two_funds():
    return MachineSet(north=Fund(), south=Fund())
