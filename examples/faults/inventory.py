"""An inventory under faults: the state machine, its model, and the calls of its clients.

    chaos run --faults kill,partition \\
        --machine examples.faults.inventory:Inventory \\
        --model examples.faults.inventory:InventoryModel \\
        --workload examples.faults.inventory:Customers

To see a failing run, replace ``Inventory`` with a faulty machine: ``LossyInventory`` stores only
part of a delivery, ``DriftingInventory`` is not deterministic, and ``ForgetfulInventory`` restores
its snapshots incompletely. A unit test of single calls finds none of these bugs.
"""

from __future__ import annotations

import os
from typing import Any

from chaos.api import Call, MachineProcess, ModelWorkload, WorkloadOptions
from consensus import MethodMachine, Refused, command, query

ITEMS = ("anvil", "balloon", "compass")


class Inventory(MethodMachine):
    """The stock of each item."""

    def __init__(self) -> None:
        self.stock_of: dict[str, int] = {}

    @command
    def deliver(self, item: str, count: int) -> int:
        """Add to the stock, and return the new stock."""
        self.stock_of[item] = self.stock_of.get(item, 0) + count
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


class LossyInventory(Inventory):
    """Bug: a delivery adds only one unit."""

    @command
    def deliver(self, item: str, count: int) -> int:
        """Add one unit, but return the result as if the whole delivery had been added."""
        before = self.stock_of.get(item, 0)
        super().deliver(item, 1)
        return before + count


class DriftingInventory(Inventory):
    """Bug: the state depends on the process ID."""

    @command
    def deliver(self, item: str, count: int) -> int:
        """Add to the stock, and store the process ID."""
        self.stock_of["clerk"] = os.getpid()  # raftyard: allow
        return super().deliver(item, count)


class ForgetfulInventory(Inventory):
    """Bug: a snapshot is restored incompletely. Only a restart shows it: use ``--faults kill``."""

    def __init__(self) -> None:
        super().__init__()
        self.deliveries = 0

    @command
    def deliver(self, item: str, count: int) -> int:
        """Add to the stock, and count the delivery."""
        self.deliveries += 1
        return super().deliver(item, count)

    def load_state(self, state: Any) -> None:
        """Restore the stock, but not the number of deliveries."""
        self.stock_of = state["stock_of"]
        self.deliveries = 0


class InventoryModel:
    """The correct behaviour. Items are independent, so the state is the stock of one item."""

    per_key = True

    def initial(self) -> int:
        """Return the initial stock."""
        return 0

    def step(self, state: int, method: str, arguments: dict[str, Any]) -> tuple[int, Any]:
        """Return the stock after a call, and the call's answer."""
        if method == "deliver":
            state += arguments["count"]
        elif method == "sell":
            if arguments["count"] > state:
                return state, {"refused": "sold out"}
            state -= arguments["count"]
        return state, state


class Customers(ModelWorkload):
    """Clients that deliver, sell and read the stock."""

    name = "customers"
    machine = "examples.faults.inventory:Inventory"
    model = "examples.faults.inventory:InventoryModel"
    defaults = WorkloadOptions(clients=4, rate=60.0)

    def draw(self, process: MachineProcess) -> Call:
        """Return a client's next call."""
        item = process.rng.choice(ITEMS)
        method = process.rng.choice(("deliver", "sell", "sell", "stock"))
        if method == "stock":
            return Call(method, {"item": item}, key=item, reads=True)
        return Call(method, {"item": item, "count": process.rng.randint(1, 3)}, key=item)

    def last_calls(self) -> list[Call]:
        """Read the stock of every item."""
        return [Call("stock", {"item": item}, key=item, reads=True) for item in ITEMS]
