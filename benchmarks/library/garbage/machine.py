"""The program of the member. Its queries control and measure the member's own process."""

import dataclasses
import gc
import time

from consensus import MethodMachine, command, query


class Collections:
    """The CPU time of the collector, which varies much less than that of a whole turn."""

    def __init__(self) -> None:
        self.cpu_s = 0.0

    def note(self, phase: str, details: object) -> None:
        self.cpu_s += time.thread_time() if phase == "stop" else -time.thread_time()


COLLECTIONS = Collections()
gc.callbacks.append(COLLECTIONS.note)


@dataclasses.dataclass
class Order:
    customer: str
    items: list[str]


class Shop(MethodMachine):
    """Records in a dictionary, all of which a full collection scans."""

    def __init__(self) -> None:
        self.orders: dict[int, Order] = {}
        self.sold = 0

    @command
    def fill(self, first: int, end: int) -> None:
        for number in range(first, end):
            self.orders[number] = Order(f"customer {number}", ["tea"])

    @command
    def sell(self) -> int:
        self.sold += 1
        return self.sold

    @query
    def threshold(self) -> int:
        return gc.get_threshold()[0]

    @query
    def cpu_s(self, threshold: int) -> tuple[float, float]:
        """Set the threshold, and return the CPU time of the process and of its collector."""
        gc.collect(0)  # so that no turn leaves its work to the next turn
        gc.set_threshold(threshold)
        return time.process_time(), COLLECTIONS.cpu_s
