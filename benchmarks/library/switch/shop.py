"""Releases of the shop in ``examples``, with a command that writes many orders."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from typing import Final

from benchmarks.common.machine import ROOT
from consensus import MethodMachine, command, query

MACHINE: Final = "shop:Shop"
_LAST_FIELD: Final = "    paid: bool = False\n"
_FILL: Final = """
    @command
    def fill(self, first: int, end: int) -> int:
        for number in range(first, end):
            lines = [Line(item=f"item {number % modulus}", count=1) for modulus in (97, 89)]
            order = Order(customer=f"customer {number}", lines=lines, placed=context.now())
            self.orders[UUID(int=number)] = order
        return RELEASE

    @command
    def set_timers(self, first: int, end: int) -> None:
        for number in range(first, end):
            order_id = UUID(int=number)
            context.schedule(self.expire, order_id, after=10**7, key=order_id)

    @query
    def is_migrated(self) -> bool:
        return self.orders[UUID(int=0)].paid
"""
_MIGRATION: Final = """
    @migration(2)
    def mark_paid(self) -> None:
        for order_id in list(self.orders):
            self.orders[order_id].paid = True
"""


class Shop(MethodMachine):
    """What the client knows of each release."""

    @command
    def fill(self, first: int, end: int) -> int:
        """Write the orders with these numbers, and return the number of the release."""
        raise NotImplementedError

    @command
    def set_timers(self, first: int, end: int) -> None:
        """Give the orders with these numbers a timer that is not due during a measurement."""
        raise NotImplementedError

    @query
    def is_migrated(self) -> bool:
        """Return whether the migration has changed the first order."""
        raise NotImplementedError


def write_release(
    directory: Path, number: int, further_fields: int = 0, *, migrates: bool = False
) -> str:
    """Write the shop into a new directory, and return its label."""
    source = (ROOT / "examples/shop/shop.py").read_text()
    assert _LAST_FIELD in source
    fields = "".join(f"    flag_{each}: bool = False\n" for each in range(further_fields))
    source = source.replace(_LAST_FIELD, _LAST_FIELD + fields) + _FILL
    if migrates:
        source = source.replace("import MethodMachine,", "import MethodMachine, migration,")
        source = source.replace("atomic=True,", "atomic=True, version=2,") + _MIGRATION
    directory.mkdir()
    (directory / "shop.py").write_text(f"{source}\nRELEASE = {number}\n")
    words = [sys.executable, "-m", "consensus.cli", "label", MACHINE]
    environment = os.environ | {"PYTHONPATH": str(directory)}
    return subprocess.check_output(words, cwd=ROOT, env=environment, text=True).strip()
