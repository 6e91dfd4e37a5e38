"""Measures the lookups of a list with optional filters, whose table declares only one index."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from itertools import combinations
from statistics import median
from typing import Any, Final

import click

from consensus import MethodMachine, Table, command, query

CALLS: Final = 20
CUSTOMER_ORDERS: Final = 5
FILTERS: Final = {"paid": True, "shipped": True, "country": "de", "channel": "web"}


@dataclass
class Order:
    customer: str
    paid: bool
    shipped: bool
    country: str = "de"
    channel: str = "web"


class Orders(MethodMachine):
    def __init__(self) -> None:
        self.orders: Table[int, Order] = Table(indexes=["customer"])

    @command
    def fill(self, count: int) -> None:
        for number in range(count):
            customer = f"person {number // CUSTOMER_ORDERS}"
            self.orders[number] = Order(customer, number % 2 == 0, number % 3 == 0)

    @query
    def filtered(self, filters: dict[str, Any]) -> Any:
        page, cursor = self.orders.where(customer="person 0", **filters).page(50)
        return page.values(), cursor


def cpu_ms(call: Callable[[], object]) -> float:
    began_s = time.thread_time()
    with contextlib.suppress(TypeError):
        call()
    return 1e3 * (time.thread_time() - began_s)


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option("--rows", type=click.IntRange(min=1), default=200_000)
def main(rows: int) -> None:
    """Look up a customer's five orders with each combination of four further filters."""
    machine = Orders()
    machine.fill(rows)
    choices = [dict(each) for size in range(5) for each in combinations(FILTERS.items(), size)]
    if not all(machine.filtered(filters)[0] for filters in choices):
        raise click.ClickException("a lookup has found no row")
    calls = [partial(machine.filtered, filters) for filters in choices]
    slowest_ms = max(median(cpu_ms(call) for _ in range(CALLS)) for call in calls)
    unknown = [partial(machine.filtered, {f"unknown{number}": 1}) for number in range(CALLS)]
    first_ms, *further_ms = map(cpu_ms, unknown)
    click.echo(
        f"{rows:,} rows, CPU ms: {slowest_ms:.2f} for the slowest combination; "
        f"{median(further_ms):.2f} to refuse an unknown name, and {first_ms:.1f} the first time"
    )


if __name__ == "__main__":
    main()
