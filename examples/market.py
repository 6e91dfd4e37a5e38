"""A market with customers, for the console. ``make demo`` runs:

raftyard dev examples.market:Market -- python -m examples.market
"""

import contextlib
import enum
import math
import os
import random
import threading
import time
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal

from consensus import (
    ConsensusError,
    MethodMachine,
    Refused,
    SyncClient,
    Table,
    command,
    context,
    proxy,
    query,
)
from statemachines import subscribe

PRICES = {"tea": Decimal("4.50"), "coffee": Decimal("7.90"), "cocoa": Decimal("5.20")}
CUSTOMERS = ("ada", "grace", "edsger", "barbara", "leslie")
ORDERS_KEPT = 10_000


class Status(enum.Enum):
    RESERVED = "reserved"
    PAID = "paid"
    EXPIRED = "expired"


@dataclass
class Order:
    customer: str
    item: str
    count: int
    total: Decimal
    at: datetime
    status: Status = Status.RESERVED


class Market(MethodMachine):
    def __init__(self) -> None:
        self.stock = dict.fromkeys(PRICES, 1000)
        self.orders: Table[int, Order] = Table()
        self.last_number = 0
        self.revenue = Decimal(0)

    @command
    def open(self) -> None:
        """Fill the shelves every ten seconds from now on."""
        context.schedule_unless_pending(self.restock, every=10, key="restock")

    @command
    def restock(self, level: int = 1000) -> None:
        """Fill the shelves."""
        self.stock = dict.fromkeys(PRICES, level)

    @command
    def reserve(self, customer: str, item: str, count: int = 1) -> int:
        """Reserve items for half a minute, and return the number of the order."""
        if not 0 < count <= self.available(item):
            raise Refused(f"{self.available(item)} of {item} are available")
        self.stock[item] -= count
        number = self.last_number = self.last_number + 1
        self.orders[number] = Order(customer, item, count, count * PRICES[item], context.now())
        self.orders.pop(number - ORDERS_KEPT, None)
        context.schedule(self.expire, number, after=30, key=number)
        return number

    @command
    def pay(self, number: int) -> Order:
        """Pay for a reserved order."""
        order = self.order(number)
        if order.status is not Status.RESERVED:
            raise Refused(f"the order is {order.status.value}")
        order.status = Status.PAID
        self.revenue += order.total
        context.cancel(number)
        context.emit(order)
        return order

    @command
    def expire(self, number: int) -> None:
        """Put the items of an unpaid order back in stock."""
        order = self.order(number)
        if order.status is Status.RESERVED:
            order.status = Status.EXPIRED
            self.stock[order.item] += order.count

    @query
    def available(self, item: str) -> int:
        """Return how many of an item can be reserved."""
        return self.stock.get(item, 0)

    @query
    def order(self, number: int) -> Order:
        """Return an order."""
        if number not in self.orders:
            raise Refused(f"there is no order {number}")
        return self.orders[number]


def shop(market) -> None:
    """Look at the shelves, and order at a rate that rises and falls."""
    while True:
        with contextlib.suppress(Refused, ConsensusError):  # the group may have lost its quorum
            for item in random.choices([*PRICES], k=random.randint(1, 5)):
                market.available(item)
            number = market.reserve(random.choice(CUSTOMERS), item, random.randint(1, 3))
            if random.random() < 0.8:
                market.pay(number)
        time.sleep(0.12 + 0.05 * math.sin(time.monotonic() / 5))


def ship(event) -> None:
    time.sleep(0.01)  # stands in for printing a label


def main() -> None:
    with SyncClient(os.environ["RAFTYARD_ENDPOINTS"]) as client:
        market = proxy(client, Market)
        market.open()
        for _ in range(2):
            threading.Thread(target=shop, args=[market], daemon=True).start()
        while True:
            with contextlib.suppress(ConsensusError):
                subscribe(market, Order, name="shipping").run(ship)


if __name__ == "__main__":
    main()
