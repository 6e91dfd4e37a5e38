"""A machine as users write it, with a table, timers and events. It needs no strategies."""

from __future__ import annotations

from consensus import MethodMachine, Refused, Table, command, context, query
from consensus.testing.lifecycle import Violation
from consensus.testing.lifecycle.registry import invariant
from consensus.testing.lifecycle.replay import ModelReplay
from consensus.testing.lifecycle.run import Run

PAYMENT_S = 900
REPORT_S = 2


class Shop(MethodMachine):
    def __init__(self) -> None:
        self.orders: Table[str, list[int]] = Table()
        self.placed = self.expired = self.reports = 0

    @command
    def order(self, customer: str) -> int:
        self.placed += 1
        self.orders.setdefault(customer, []).append(self.placed)
        context.schedule(self.expire, customer, after=PAYMENT_S, key=customer)
        context.schedule_unless_pending(self.report, every=REPORT_S, key=("report",))
        context.emit(self.placed)
        if customer == "b":
            raise Refused("this customer is blocked")
        return self.placed

    @command
    def expire(self, customer: str) -> None:
        self.expired += len(self.orders.pop(customer, []))

    @command
    def report(self) -> int:
        self.reports += 1
        context.emit(self.reports)
        return self.reports

    @query
    def read(self) -> tuple[int, ...]:
        return self.placed, self.expired, self.reports, len(self.orders)


@invariant
def a_table_has_the_open_orders(run: Run, replay: ModelReplay) -> None:
    """The model has the same ``Table`` as the members, so only the counters can expose it."""
    if (model := replay.models.get("Shop")) and isinstance(shop := model.machine, Shop):
        found, expected = sum(map(len, shop.orders.values())), shop.placed - shop.expired
        if found != expected:
            raise Violation(1, "wrong table", f"it has {found} orders, and not {expected}")
