"""The shop that the guides use as their example. Run it with ``raftyard serve shop:Shop``."""

from collections.abc import Iterable
from datetime import datetime
from uuid import UUID

from pydantic import BaseModel, Field

from consensus import MethodMachine, Refused, Table, command, context, query

PAYMENT_S = 900


class OutOfStock(Refused): ...


class Line(BaseModel):
    item: str
    count: int = Field(gt=0)


class Order(BaseModel):
    customer: str
    lines: list[Line]
    placed: datetime
    paid: bool = False


class Shop(MethodMachine):
    def __init__(self) -> None:
        self.stock: Table[str, int] = Table()
        self.orders: Table[UUID, Order] = Table(indexes=["customer"])

    @command
    def restock(self, line: Line) -> None:
        self.stock[line.item] = self.available(line.item) + line.count

    @command
    def place(self, customer: str, lines: list[Line]) -> UUID:
        for line in lines:
            if self.available(line.item) < line.count:
                raise OutOfStock(f"{line.item} is out of stock")
            self.stock[line.item] -= line.count
        order_id = context.uuid7()
        self.orders[order_id] = Order(customer=customer, lines=lines, placed=context.now())
        context.schedule(self.expire, order_id, after=PAYMENT_S, key=("expire", order_id))
        return order_id

    @command
    def pay(self, order_id: UUID) -> None:
        if order_id not in self.orders:
            raise Refused("there is no such order")
        self.orders[order_id].paid = True
        context.cancel(("expire", order_id))

    @command
    def expire(self, order_id: UUID) -> None:
        order = self.orders.pop(order_id)
        for line in order.lines:
            self.restock(line)

    @query
    def available(self, item: str) -> int:
        return self.stock.get(item, 0)

    @query
    def orders_of(self, customer: str) -> Iterable[Order]:
        return self.orders.where(customer=customer).values()

    @query
    def newest(self, customer: str, after: str | None) -> tuple[Iterable[Order], str | None]:
        page, cursor = self.orders.where(customer=customer).order_by(reverse=True).page(20, after)
        return page.values(), cursor
