"""Programs that differ in a constant, and perhaps in their migrations."""

from __future__ import annotations

import functools
from typing import Any, NamedTuple

from consensus import MethodMachine, command, context, migration, query
from statemachines import SqliteMachine

PROGRAMS: dict[type, Program] = {}
"""The program of each class that was created."""


class Program(NamedTuple):
    """A sale stores ``price``. If the program ``is_broken``, its last migration fails."""

    label: str
    price: int = 1
    migrations: int = 0
    is_broken: bool = False
    can_quote: bool = False
    """Adds a command. Without that or a label, members cannot see that the price has changed."""

    @property
    def options(self) -> dict[str, Any]:
        return {"label": self.label} if self.label else {}

    def fails_at(self, number: int) -> bool:
        return self.is_broken and number == self.migrations


def _conversion(version: int, *, fails: bool) -> Any:
    def convert(self: Any) -> None:
        self.sales = [(item, price + 100) for item, price in self.sales]

    def fail(self: Any) -> None:
        self.sales.clear()
        raise ValueError("a mistake in the migration")

    return migration(version)(fail if fails else convert)


@functools.cache
def in_memory(program: Program) -> type[MethodMachine]:
    price = program.price
    conversions = {
        f"convert_{number}": _conversion(number + 1, fails=program.fails_at(number))
        for number in range(1, program.migrations + 1)
    }
    migrations = type("Migrations", (), conversions)

    class Till(migrations, MethodMachine, version=program.migrations + 1, **program.options):
        def __init__(self) -> None:
            self.sales: list[tuple[int, int]] = []

        @command
        def sell(self, item: int) -> int:
            self.sales.append((item, price))
            context.emit(price)
            return price

        @command
        def order(self, item: int) -> None:
            context.schedule(self.deliver, item, after=1)

        @command
        def deliver(self, item: int) -> None:
            self.sales.append((item, price))

        @query
        def read(self) -> list[tuple[int, int]]:
            return list(self.sales)

        if program.can_quote:

            @command
            def quote(self) -> int:
                return price

    PROGRAMS[Till] = program
    return Till


@functools.cache
def on_disk(program: Program) -> type[MethodMachine]:
    price = program.price
    scripts = [
        f"UPDATE sales SET price = price + {'mistake' if program.fails_at(number) else 100}"
        for number in range(1, program.migrations + 1)
    ]

    class Receipts(SqliteMachine, **program.options):
        migrations = ("CREATE TABLE sales (id INTEGER PRIMARY KEY, item, price)", *scripts)

        @command
        def sell(self, item: int) -> int:
            self.db.execute("INSERT INTO sales VALUES (NULL, ?, ?)", [item, price])
            context.emit(price)
            return price

        @query
        def read(self) -> list[tuple[int, int]]:
            return self.db.execute("SELECT item, price FROM sales ORDER BY id").fetchall()

        if program.can_quote:

            @command
            def quote(self) -> int:
                return price

    PROGRAMS[Receipts] = program
    return Receipts


SHOPS = {"Till": in_memory, "Receipts": on_disk}
