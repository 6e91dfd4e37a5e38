"""The next release of the inventory, which also stores the highest stock of each item.

In ``examples/faults``, this command deploys it under faults:

    chaos run --machine inventory:Inventory --next-release next_release \\
        --workload inventory:Customers --model inventory:InventoryModel
"""

from __future__ import annotations

from consensus import MethodMachine, Refused, command, migration, query


class Inventory(MethodMachine, version=2):
    """The current and the highest stock of each item."""

    def __init__(self) -> None:
        self.stock_of: dict[str, int] = {}
        self.peak_of: dict[str, int] = {}

    @migration(2)
    def add_peaks(self) -> None:
        """Use the current stock as the first peak."""
        self.peak_of = dict(self.stock_of)

    @command
    def deliver(self, item: str, count: int) -> int:
        """Add to the stock, and return the new stock."""
        self.stock_of[item] = self.stock_of.get(item, 0) + count
        self.peak_of[item] = max(self.peak_of.get(item, 0), self.stock_of[item])
        return self.stock_of[item]

    @command
    def sell(self, item: str, count: int) -> int:
        """Reduce the stock, and return what is left. Raises ``Refused`` if there is not enough."""
        left = self.stock_of.get(item, 0) - count
        if left < 0:
            raise Refused("sold out")
        self.stock_of[item] = left
        return left

    @query
    def stock(self, item: str) -> int:
        """Return the stock of an item."""
        return self.stock_of.get(item, 0)
