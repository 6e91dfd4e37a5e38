"""The programs of the member. With ``TRIAL_LABEL=v2``, each has a migration of all its rows."""

from __future__ import annotations

import dataclasses
import os

from consensus import MethodMachine, Table, command, migration
from statemachines import SqliteMachine

LABEL = os.environ.get("TRIAL_LABEL", "v1")
VERSION = int(LABEL.removeprefix("v"))
ROWS_PER_MB = 1000


@dataclasses.dataclass
class Order:
    """A row in memory."""

    customer: str
    total: int
    items: list[str]


class InMemory(MethodMachine, label=LABEL, version=VERSION):
    """A table of orders."""

    def __init__(self) -> None:
        self.orders: Table[int, Order] = Table()

    @command
    def fill(self, first: int, end: int) -> int:
        """Write the orders with these numbers, and return the total of the first order."""
        for number in range(first, end):
            items = [f"item {number % 97}", f"item {number % 89}"]
            self.orders[number] = Order(f"customer {number}", 1, items)
        return self.orders[0].total

    if VERSION > 1:

        @migration(2)
        def count_cents(self) -> None:
            """Change each row."""
            for number in list(self.orders):
                self.orders[number].total *= 100


class OnDisk(SqliteMachine, label=LABEL):
    """A database with orders of 1 kB."""

    migrations = (
        "CREATE TABLE orders (id INTEGER PRIMARY KEY, total INTEGER, items TEXT)",
        "UPDATE orders SET total = total * 100",
    )[:VERSION]

    @command
    def fill(self, first: int, end: int) -> int:
        """See ``InMemory.fill``."""
        rows = [(number, f"{number:10}" * 98) for number in range(first, end)]
        self.db.executemany("INSERT INTO orders VALUES (?, 1, ?)", rows)
        return int(self.db.execute("SELECT total FROM orders WHERE id = 0").fetchall()[0][0])
