"""A machine with Python types, for tests of replicas and proxies."""

from __future__ import annotations

import dataclasses
import errno
from datetime import date
from typing import Any

from consensus import MachineSet, MethodMachine, Refused, command, query
from statemachines import Counter, Locks


def _failure(text: str) -> Exception:
    error = MemoryError(text)
    error.__cause__ = OSError(errno.EIO, "Input/output error")
    return error


@dataclasses.dataclass(frozen=True)
class Order:
    day: date
    items: tuple[str, ...]
    receipt: bytes = b"\x00\xff"


ORDER = Order(date(2024, 2, 29), ("tea", "cup"))


class Shop(MethodMachine):
    def __init__(self) -> None:
        self.orders: dict[int, Order] = {}
        self.sold: set[str] = set()

    @command
    def place(self, order: Order) -> int:
        if not order.items:
            raise Refused("the order is empty")
        self.orders[len(self.orders) + 1] = order
        self.sold.update(order.items)
        return len(self.orders)

    @command
    def echo(self, value: Any) -> Any:
        return value

    @command
    def fail(self, text: str, halt: bool = False) -> None:
        raise _failure(text) if halt else KeyError(text)

    @command
    def keep_range(self) -> None:
        self.kept = [range(3), *map(str, range(20_000))]

    @command
    def exit(self) -> None:
        raise SystemExit(2)

    @query
    def contents(self) -> tuple[dict[int, Order], set[str]]:
        return self.orders, self.sold

    @query
    def __len__(self) -> int:
        return len(self.orders)


def machines() -> MachineSet:
    return MachineSet(shop=Shop(), visits=Counter(), locks=Locks())
