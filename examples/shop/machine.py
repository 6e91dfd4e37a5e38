"""The state of the shop. Members run it with ``raftyard serve examples.shop.machine:Shop``."""

from datetime import datetime
from uuid import UUID

import attrs
from pydantic import BaseModel, Field

from consensus import MethodMachine, Refused, command, context, query, source_label


class Line(BaseModel):
    item: str = Field(min_length=1, max_length=100)
    count: int = Field(default=1, gt=0, le=1_000_000)


class Order(Line):
    id: UUID
    at: datetime


class OutOfStock(Refused):
    """The shop has fewer of an item than were ordered."""


class UnknownOrder(LookupError):
    """No order has this id."""


@attrs.define
class Shop(MethodMachine, label=source_label(__name__)):
    stock: dict[str, int] = attrs.Factory(dict)
    orders: dict[UUID, Order] = attrs.Factory(dict)

    @command
    def restock(self, line: Line) -> int:
        self.stock[line.item] = self.available(line.item) + line.count
        return self.stock[line.item]

    @command
    def buy(self, line: Line) -> Order:
        if self.available(line.item) < line.count:
            raise OutOfStock(line.item)
        self.stock[line.item] -= line.count
        order = Order(id=context.uuid4(), at=context.now(), item=line.item, count=line.count)
        self.orders[order.id] = order
        context.emit(order)
        return order

    @query
    def available(self, item: str) -> int:
        return self.stock.get(item, 0)

    @query
    def order(self, order_id: UUID) -> Order:
        if order_id not in self.orders:
            raise UnknownOrder(str(order_id))
        return self.orders[order_id]
