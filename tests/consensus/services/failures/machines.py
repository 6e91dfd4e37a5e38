"""Machines whose commands fail on the members that a test chooses."""

import json
import os

from consensus import MethodMachine, command, query
from statemachines.sqlite import SqliteMachine

WEAK = {}
"""How many items a member stores before it runs out of memory, by the member's name."""


class Shelf(MethodMachine, label=""):  # so that its first command has the index 1
    member = ""

    def __init__(self):
        self.items = []

    @command
    def add(self, item: str) -> int:
        self.items.append(item)
        return len(self.items)

    @command
    def parse(self, text: str) -> None:
        self.items.append(json.loads(text))

    @command
    def parse_or_refuse(self, text: str) -> None:
        try:
            json.loads(text)
        except Exception:
            raise ValueError("not a document") from None

    @command(atomic=False)  # so that members which fail at different items have different states
    def add_many(self, count: int) -> int:
        for number in range(count):
            if number == WEAK.get(self.member):
                raise MemoryError
            self.items.append(number)
        return len(self.items)

    @command
    def add_except_on(self, item: str, members: str) -> None:
        if self.member in members:
            raise MemoryError
        self.items.append(item)

    @command
    def end_process(self) -> None:
        os._exit(17)

    @query
    def read(self) -> list:
        return self.items


class Strict(MethodMachine, label="", halt_on_error=True):
    member = ""

    def __init__(self):
        self.items = []

    @command
    def add(self, item: str) -> int:
        self.items.append(item)
        if item == "bad" and self.member not in WEAK:
            raise KeyError(item)
        return len(self.items)

    @query
    def read(self) -> list:
        return self.items


class Table(SqliteMachine):
    member = ""
    migrations = ("CREATE TABLE items (item)",)

    @command
    def add(self, item: str) -> None:
        self.db.execute("INSERT INTO items VALUES (?)", [item])

    @command
    def add_many(self, count: int) -> None:
        for number in range(count):
            if number == WEAK.get(self.member):
                raise MemoryError
            self.db.execute("INSERT INTO items VALUES (?)", [number])

    @query
    def read(self) -> list:
        return [item for (item,) in self.db.execute("SELECT item FROM items")]


def on_member(machine, name):
    """Return a machine that knows its member's name, which is not part of its state."""
    return type(machine.__name__, (machine,), {"member": name, "__module__": __name__})()
