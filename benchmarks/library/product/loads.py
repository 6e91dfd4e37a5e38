"""The loads, and the checks of their answers."""

from __future__ import annotations

import random
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event
from typing import Final, NamedTuple

from benchmarks.common.processes import GroupFailed
from benchmarks.library.product.client import ask, drive, get, post
from benchmarks.library.product.servers import WebServers

ITEMS: Final = [f"item{number}" for number in range(200)]
STOCK: Final = 1_000_000
BUYERS: Final = 10_000
READERS: Final = [f"reader{number}" for number in range(20)]
ORDERS_PER_READER: Final = 5
PAGE_CONNECTIONS: Final = 4
PAGE_PAUSE_S: Final = 0.015
"""The mean pause between the pages of a partly busy server, three times a page's CPU time."""

LEADER, FOLLOWER, OTHER_FOLLOWER = range(3)


class WebLoad(NamedTuple):
    connections: int
    target: int | None = None
    """The server that gets the requests; None for all three."""
    is_read: bool = False
    busy: int | None = None
    """The server that renders pages meanwhile."""
    is_partly_busy: bool = False
    """Whether all three servers render pages for a part of the time."""


LOADS: Final = {
    "order, 48 connections": WebLoad(48),
    "list, 48 connections": WebLoad(48, is_read=True),
    "order on the leader": WebLoad(1, LEADER),
    "order on a follower": WebLoad(1, FOLLOWER),
    "order on a follower, busy leader": WebLoad(1, FOLLOWER, busy=LEADER),
    "order on a follower, busy other follower": WebLoad(1, FOLLOWER, busy=OTHER_FOLLOWER),
    "order on a follower, three partly busy servers": WebLoad(1, FOLLOWER, is_partly_busy=True),
    "order, 48 connections, three partly busy servers": WebLoad(48, is_partly_busy=True),
}


class WebSample(NamedTuple):
    rate: float
    p50_ms: float
    p99_ms: float
    cpu_us: float
    """Of all servers, for each request."""
    pages: float
    """The pages that all servers have rendered per second."""


class Customers:
    """Fills the shop on running servers, and sends it requests."""

    def __init__(self, servers: WebServers) -> None:
        self.servers = servers
        lines = ({"item": item, "count": STOCK} for item in ITEMS)
        drive(servers.ports, 12, (post("/bench/restock", line) for line in lines))
        _, orders = drive(servers.ports, 30, map(_order, READERS * ORDERS_PER_READER))
        self._orders = set(orders)
        drive(servers.ports, 30, map(_list, READERS * 3))  # warms up the route

    def measure(self, load: WebLoad, seconds: float, interval_s: float | None) -> WebSample:
        """``interval_s`` replaces the servers' own switch interval."""
        servers = self.servers
        servers.restore_leader()
        interval = f"?seconds={interval_s}" if interval_s else ""
        for port in servers.ports:
            ask(port, post(f"/bench/switch-interval{interval}"))
        ports = servers.ports if load.target is None else [servers.ports[load.target]]
        before_s = sum(servers.cpu_s())
        with self._rendering(load) as page_rates:
            result, answers = drive(ports, load.connections, _requests(load), seconds)
        cpu_us = 1e6 * (sum(servers.cpu_s()) - before_s) / result.operations
        if not load.is_read:
            self._orders.update(answers)
        elif set(map(len, answers)) != {ORDERS_PER_READER}:
            raise GroupFailed(f"{servers.name} listed a wrong number of orders")
        return WebSample(result.rate, result.p50_ms, result.p99_ms, cpu_us, sum(page_rates))

    def check_stock(self) -> None:
        """Raise ``GroupFailed`` unless each acknowledged order has taken one item."""
        for port in self.servers.ports:
            sold = len(ITEMS) * STOCK - ask(port, post("/bench/stock", ITEMS))
            if sold != len(self._orders):
                raise GroupFailed(f"{self.servers.name} sold {sold} items, not {len(self._orders)}")

    @contextmanager
    def _rendering(self, load: WebLoad) -> Iterator[list[float]]:
        """Yield a list, which has each busy server's pages per second after the block."""
        ports, connections, pause_s = self.servers.ports, 1, PAGE_PAUSE_S
        if not load.is_partly_busy:
            ports = [] if load.busy is None else [ports[load.busy]]
            connections, pause_s = PAGE_CONNECTIONS, 0
        finished = Event()
        rates: list[float] = []
        with ThreadPoolExecutor(len(self.servers.ports)) as pool:
            renderings = [
                pool.submit(drive, [port], connections, _pages(pause_s, finished)) for port in ports
            ]
            try:
                yield rates
            finally:
                finished.set()
            rates += [rendering.result()[0].rate for rendering in renderings]


def _pages(pause_s: float, finished: Event) -> Iterator[bytes]:
    """Yield at least one request. Random pauses keep the servers from rendering in step."""
    while True:
        yield get("/bench/page")
        if finished.is_set():
            return
        if pause_s:
            time.sleep(random.uniform(0, 2 * pause_s))


def _order(customer: str) -> bytes:
    return post(f"/orders/{customer}", [{"item": random.choice(ITEMS), "count": 1}])


def _list(customer: str) -> bytes:
    return get(f"/orders/{customer}")


def _requests(load: WebLoad) -> Iterator[bytes]:
    while True:
        if load.is_read:
            yield _list(random.choice(READERS))
        else:
            yield _order(f"buyer{random.randrange(BUYERS)}")
