"""The program of the member. Variables of the environment stand for changes of its code."""

import enum
import os
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Final

from consensus import MethodMachine, Table, command, context, migration

IS_WIDENED: Final = "widened" in os.environ.get("ORDERS_CHANGES", "")
IS_MIGRATED: Final = "migrated" in os.environ.get("ORDERS_CHANGES", "")
IS_EXTENDED: Final = IS_MIGRATED or "extended" in os.environ.get("ORDERS_CHANGES", "")
LABEL: Final = os.environ.get("ORDERS_LABEL", "v1")

if TYPE_CHECKING or os.environ.get("ORDERS_RECORDS") != "pydantic":
    from dataclasses import dataclass as record

    Base = object
else:
    from pydantic import BaseModel as Base

    def record(model: type) -> type:
        return model


class Phase(enum.Enum):
    OPEN = "open"
    PAID = "paid"


@record
class Address(Base):
    street: str
    city: str


@record
class Order(Base):
    if TYPE_CHECKING or not IS_WIDENED:
        customer: str
    else:
        customer: str | None
    address: Address
    items: list[str]
    cents: int
    phase: Phase
    placed: datetime
    if IS_EXTENDED:
        item_count: int = 0


class Orders(MethodMachine, label=LABEL, version=2 if IS_MIGRATED else 1):
    """A table of orders."""

    def __init__(self) -> None:
        self.orders: Table[int, Order] = Table()

    @command
    def fill(self, first: int, end: int) -> int:
        """Write the orders with these numbers. Return what the migration has left in the first."""
        for number in range(first, end):
            self.orders[number] = Order(
                customer=f"customer {number}",
                address=Address(street=f"{number % 200} High Street", city="Leeds"),
                items=[f"item {number % 97}", f"item {number % 89}"],
                cents=number,
                phase=Phase.PAID if number % 7 else Phase.OPEN,
                placed=datetime(2030, 1, 1, tzinfo=UTC) + timedelta(minutes=number),
            )
        return getattr(self.orders[0], "item_count", 0)

    @command
    def set_timers(self, first: int, end: int) -> None:
        """Give the orders with these numbers a timer that is not due during a measurement."""
        for number in range(first, end):
            context.schedule(self.expire, number, after=timedelta(days=30), key=number)

    @command
    def expire(self, number: int) -> None:
        """Remove an order."""
        del self.orders[number]

    if IS_MIGRATED:

        @migration(2)
        def count_items(self) -> None:
            """Change each row."""
            for order in self.orders.values():
                order.item_count = len(order.items)
