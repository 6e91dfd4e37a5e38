"""Releases of the shop in ``examples``, with commands for a benchmark."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Final

import attrs

from benchmarks.common.machine import ROOT
from consensus import MethodMachine, command, query

MACHINE: Final = "shop:Shop"
_LAST_FIELD: Final = "    paid: bool = False\n"
_CLASS: Final = re.compile(r"class Shop\([^:]*:")
_COMMANDS: Final = """
    @command
    def book(self, number: int) -> int:
        lines = [Line(item=f"item {number % modulus}", count=1) for modulus in (97, 89)]
        order = Order(customer=f"caller {number}", lines=lines, placed=context.now())
        self.orders[context.uuid4()] = order
        self.stock[str(number)] = self.available(str(number)) + 1
        return RELEASE

    @query
    def bookings(self) -> list[int]:
        return [int(number) for number, count in self.stock.items() for _ in range(count)]

    @command
    def fill(self, first: int, end: int) -> int:
        for number in range(first, end):
            self.orders[UUID(int=number)] = new_order(number, number % 97, number % 89)
        return RELEASE

    @command
    def replace_orders(self, count: int) -> None:
        from consensus.codec.table.keys import order_of
        from consensus.codec.table.rows import Rows

        # Editing the text of one order is twenty times as fast as encoding each order.
        text = self._raftyard_methods.codec.for_rows().dumps(new_order(*["%d"] * 3))
        keys = [spread_key(number, count) for number in range(count)]
        texts = [
            f'{{"$":"UUID","$":"{key}"}}\\n' + text % (number, number % 97, number % 89)
            for number, key in enumerate(keys)
        ]
        self.orders.clear()
        self.orders._rows = Rows.of_texts(list(map(order_of, keys)), texts)

    @command
    def set_timers(self, first: int, end: int, count: int) -> None:
        for number in range(first, end):
            order_id = spread_key(number, count)
            context.schedule(self.expire, order_id, after=10**8, key=order_id)

    @query
    def order_count(self) -> int:
        return len(self.orders)

    @query
    def is_migrated(self) -> bool:
        return self.orders[UUID(int=0)].paid
"""
_MIGRATION: Final = """
    @migration({version})
    def mark_paid_{version}(self) -> None:
        for order in self.orders.values():
            order.paid = {value}
"""
_ROW_MIGRATION: Final = """
    @staticmethod
    @migration({version}, rows="orders")
    def mark_paid_{version}(key: UUID, order: Order) -> Order:
        order.paid = {value}
        return order
"""
_FUNCTIONS: Final = """

def new_order(customer, *items):
    lines = [Line(item=f"item {item}", count=1) for item in items]
    return Order(customer=f"customer {customer}", lines=lines, placed=context.now())


def spread_key(number, count):
    return UUID(int=2**128 // count * number)
"""


class Shop(MethodMachine):
    """What the client knows of each release."""

    @command
    def book(self, number: int) -> int:
        """Add an order with a random key, note the number, and return that of the release."""
        raise NotImplementedError

    @query
    def bookings(self) -> list[int]:
        """Return the number of each call of ``book`` that was applied."""
        raise NotImplementedError

    @command
    def fill(self, first: int, end: int) -> int:
        """Write the orders with these numbers, and return the number of the release."""
        raise NotImplementedError

    @command
    def replace_orders(self, count: int) -> None:
        """Write so many orders quickly. Their table lacks its index until it is loaded again."""
        raise NotImplementedError

    @command
    def set_timers(self, first: int, end: int, count: int) -> None:
        """Give some of the ``count`` orders of ``replace_orders`` a timer that is due in years."""
        raise NotImplementedError

    @query
    def order_count(self) -> int:
        raise NotImplementedError

    @query
    def is_migrated(self) -> bool:
        """Return whether a migration has changed the first order."""
        raise NotImplementedError


@attrs.frozen(kw_only=True)
class ShopRelease:
    """One release. Each version above 1 has a migration that changes each order.

    Args:
        row_versions: the versions that have a row migration instead of a general one.
        is_broken: the last migration raises an exception.
    """

    number: int = 0
    further_fields: int = 0
    version: int = 1
    row_versions: tuple[int, ...] = ()
    is_broken: bool = False
    auto_switch: bool = False

    def write(self, directory: Path) -> dict[str, str]:
        """Write the module into a new directory; return the environment of its members."""
        directory.mkdir()
        (directory / "shop.py").write_text(self._source())
        return {"PYTHONPATH": str(directory), "PYTHONDONTWRITEBYTECODE": ""}

    def _source(self) -> str:
        source = (ROOT / "examples/shop/shop.py").read_text()
        assert _LAST_FIELD in source and _CLASS.search(source)
        fields = [f"    flag_{each}: bool = False\n" for each in range(self.further_fields)]
        source = source.replace(_LAST_FIELD, "".join([_LAST_FIELD, *fields]))
        arguments = f"atomic=True, label=source_label(__name__), version={self.version}"
        if self.auto_switch:
            arguments += ", auto_switch=True"
        header = "from consensus import migration, source_label\n"
        header += f"class Shop(MethodMachine, {arguments}):"
        source = _CLASS.sub(header, source) + _COMMANDS
        for version in range(2, self.version + 1):
            fails = self.is_broken and version == self.version
            value = "1 / 0" if fails else version % 2 == 0
            migration = _ROW_MIGRATION if version in self.row_versions else _MIGRATION
            source += migration.format(version=version, value=value)
        return f"{source}{_FUNCTIONS}\n\nRELEASE = {self.number}\n"


def label_of(environment: dict[str, str], tree: Path = ROOT) -> str:
    """Return the label of a release that was written, by the packages in ``tree``."""
    words = [sys.executable, "-m", "consensus.cli", "label", MACHINE]
    return subprocess.check_output(words, cwd=tree, env=os.environ | environment, text=True).strip()
