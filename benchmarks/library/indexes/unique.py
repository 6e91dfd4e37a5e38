"""Measures what a unique constraint adds to an insert, next to an index and to SQLite."""

from __future__ import annotations

import random
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from datetime import UTC, datetime
from functools import partial
from statistics import median
from typing import Any, Final
from uuid import UUID

import click

from benchmarks.common.tables import Sheet
from benchmarks.library.indexes.build import table_of
from benchmarks.library.indexes.worker import apply, cpu_us
from consensus import MethodMachine, Refused, Table, command
from consensus.codec.table.lookups import declare_steps
from consensus.codec.table.parts import paths_of
from consensus.codec.table.rows import Rows
from consensus.statemachine import run_steps
from examples.shop.shop import Line, Order

NOON: Final = datetime(2030, 1, 1, 12, tzinfo=UTC)
TABLE_WAYS: Final[dict[str, dict[str, Any]]] = {
    "no index": {},
    "index": {"indexes": ["customer"]},
    "unique": {"unique": ["customer"]},
    "index and a lookup": {"indexes": ["customer"]},
}
SQL_WAYS: Final = {"no index": "", "index": "INDEX", "unique": "UNIQUE INDEX"}

Insert = Callable[[int, str], float]
"""Inserts a row and returns the CPU µs. It then removes the row, so that the size stays."""


class Orders(MethodMachine):
    orders: Table[UUID, Order]

    def __init__(self, way: str = "no index") -> None:
        self.orders = Table(**TABLE_WAYS[way])
        self.looks_up = way == "index and a lookup"

    @command
    def insert(self, number: int, customer: str) -> None:
        if self.looks_up and self.orders.where(customer=customer):
            raise Refused("this customer has an order")
        lines = [Line(item="tea", count=2)]
        self.orders[UUID(int=number)] = Order(customer=customer, lines=lines, placed=NOON)


def table_inserts(count: int) -> Iterator[tuple[str, Insert]]:
    """All ways share the rows, and all but the first one share the index."""
    table = table_of(count)
    plain = Rows(table._rows.tree, count)
    run_steps(declare_steps(table, [paths_of(["customer"])]))

    def insert(machine: Orders, rows: Rows, number: int, customer: str) -> float:
        machine.orders._rows, machine.orders._codec = rows, table._codec
        return apply(machine, "insert", number=number, customer=customer)

    for way, options in TABLE_WAYS.items():
        yield way, partial(insert, Orders(way), table._rows if options else plain)


def sqlite_inserts(count: int, running: ExitStack) -> Iterator[tuple[str, Insert]]:
    """The databases are in memory, and belong to no state machine."""

    def insert(database: sqlite3.Connection, number: int, customer: str) -> float:
        took_us = cpu_us(database.execute, "INSERT INTO orders VALUES (?, ?)", (number, customer))
        database.execute("DELETE FROM orders WHERE id = ?", [number])
        return took_us

    for way, kind in SQL_WAYS.items():
        database = running.enter_context(closing(sqlite3.connect(":memory:")))
        database.execute("CREATE TABLE orders (id INTEGER PRIMARY KEY, customer)")
        rows = ((number, f"person {number}") for number in range(count))
        database.executemany("INSERT INTO orders VALUES (?, ?)", rows)
        if kind:
            database.execute(f"CREATE {kind} by_customer ON orders (customer)")
        yield way, partial(insert, database)


def measure(inserts: dict[str, Insert], count: int, turns: int) -> tuple[str, ...]:
    """Return a cell for each of ``TABLE_WAYS``. The ways take turns in a random order."""
    samples: dict[str, list[float]] = {way: [] for way in inserts}
    for _ in range(turns):
        for way in random.sample([*inserts], len(inserts)):
            samples[way].append(inserts[way](count, f"person {random.randrange(count)} junior"))
    medians = {way: median(each) for way, each in samples.items()}
    return tuple(
        f"{medians[way]:.1f} ({medians[way] / medians['index']:.2f})" if way in medians else ""
        for way in TABLE_WAYS
    )


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option(
    "--rows",
    "sizes",
    type=click.IntRange(min=1),
    multiple=True,
    default=[1000, 1_000_000],
    help="Repeatable.",
)
@click.option("--turns", type=click.IntRange(min=1), default=3000)
@click.option("--markdown", is_flag=True, help="Print Markdown.")
def main(sizes: tuple[int, ...], turns: int, markdown: bool) -> None:
    """Measure the CPU time of a command that inserts one row, and of SQLite's statement."""
    lines = []
    for count in sizes:
        with ExitStack() as running:
            stores = {"Table": table_inserts(count), "SQLite": sqlite_inserts(count, running)}
            for name, inserts in stores.items():
                lines.append((f"{name}, {count:,} rows", *measure(dict(inserts), count, turns)))
    about = f"CPU µs of an insert (÷ with an index); medians of {turns:,} turns"
    Sheet(("store", *TABLE_WAYS), tuple(lines), 1).show(about, markdown=markdown)


if __name__ == "__main__":
    main()
