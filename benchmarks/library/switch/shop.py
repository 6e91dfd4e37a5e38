"""The program of the members. Variables of the environment stand for changes of its code."""

from __future__ import annotations

import dataclasses
import os
from typing import Any

from consensus import MethodMachine, Table, command

LABEL = os.environ.get("SHOP_LABEL", "")
FURTHER_FIELDS = int(os.environ.get("SHOP_FURTHER_FIELDS", "0"))

_FIELDS: list[Any] = [("customer", str), ("total", int), ("items", list[str])]
_FIELDS += [(f"flag_{number}", bool, False) for number in range(FURTHER_FIELDS)]
Order = dataclasses.make_dataclass("Order", _FIELDS, namespace={"__module__": __name__})


class Shop(MethodMachine, label=LABEL):
    """A table of orders."""

    def __init__(self) -> None:
        self.orders: Table[int, Any] = Table()

    @command
    def fill(self, first: int, end: int) -> str:
        """Write the orders with these numbers, and return the label of the program."""
        for number in range(first, end):
            items = [f"item {number % 97}", f"item {number % 89}"]
            self.orders[number] = Order(f"customer {number}", number, items)
        return LABEL
