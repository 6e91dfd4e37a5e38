"""Sends commands steadily, and notes how long each one has waited."""

from __future__ import annotations

import itertools
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from typing import Final, NamedTuple

from benchmarks.library.switch.shop import Shop
from benchmarks.library.switch.states import TIMEOUT_S
from consensus import SyncClient, proxy

CALLERS: Final = 2
PAUSE_S: Final = 0.02


class Call(NamedTuple):
    """An acknowledged command. ``began`` is a time of day, for a comparison with the logs."""

    wait_s: float
    began: float
    number: int


class Callers:
    """Clients that each begin at another member."""

    def __init__(self, endpoints: Sequence[str]) -> None:
        self._endpoints = list(endpoints)
        self._numbers = itertools.count()
        self.calls: list[Call] = []

    @contextmanager
    def running(self) -> Iterator[None]:
        """Send commands during the block. A call that fails raises its error at the end."""
        ended = threading.Event()
        with ThreadPoolExecutor(CALLERS) as pool, ExitStack() as clients:  # closing ends a call
            clients.callback(ended.set)
            loops = []
            for first in range(CALLERS):
                endpoints = self._endpoints[first:] + self._endpoints[:first]
                shop = proxy(
                    clients.enter_context(SyncClient(endpoints)), Shop, timeout_s=TIMEOUT_S
                )
                shop.order_count()  # connects
                loops.append(pool.submit(self._call_until, shop, ended))
            yield
            ended.set()
            for loop in loops:
                loop.result()

    def _call_until(self, shop: Shop, ended: threading.Event) -> None:
        while not ended.wait(PAUSE_S):
            number, began, began_s = next(self._numbers), time.time(), time.monotonic()
            shop.book(number)
            self.calls.append(Call(time.monotonic() - began_s, began, number))
