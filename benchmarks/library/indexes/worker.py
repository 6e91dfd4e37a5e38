"""Runs the load named in each input line, and prints its CPU µs or its bytes."""

from __future__ import annotations

import gc
import logging
import random
import sys
import time
import tracemalloc
from collections.abc import Callable
from contextlib import ExitStack
from functools import cache, cached_property
from statistics import median
from typing import Any, Final

from benchmarks.library.indexes.machine import Jobs
from benchmarks.library.scheduler.machine import PAGE_ROWS
from consensus import Replica, SyncClient, proxy
from consensus.launcher.ports import free_addresses
from consensus.types import Entry

CALLS: Final = 40
PAGES: Final = 5
"""Of one turn."""
FILL_ROWS: Final = 500
LARGE_COMMAND_ROWS: Final = 10_000
TIMEOUT_S: Final = 300


def cpu_us(function: Callable[..., object], *arguments: Any) -> float:
    began_s = time.process_time()
    function(*arguments)
    return 1e6 * (time.process_time() - began_s)


def apply(machine: Jobs, method: str, **arguments: Any) -> float:
    """Apply a command as a member does, and return its CPU µs."""
    entry = Entry(1, 1, 1, machine.prepare_command(machine.encode(method, **arguments)))
    results: list[Any] = []
    took_us = cpu_us(lambda: results.append(machine.apply(entry)))
    assert results == [None], results
    return took_us


def filled(rows: int) -> Jobs:
    machine = Jobs()
    for first in range(0, rows, FILL_ROWS):
        apply(machine, "insert", count=min(FILL_ROWS, rows - first))
    return machine


def prepare(machine: Jobs, way: str) -> Jobs:
    if way == "second":
        apply(machine, "fill_second")
    elif way == "index":
        machine.count_by()
    return machine


class Loads:
    """``way`` is how the jobs of an owner are found: "none", "index" or "second"."""

    def __init__(self, directory: str, rows: int, running: ExitStack) -> None:
        self._directory = directory
        self._rows = rows
        self._running = running
        self._filled = filled(rows)
        self._machine = cache(self._new_machine)

    def _new_machine(self, way: str) -> Jobs:
        machine = Jobs(self._filled.jobs, second=way == "second")
        apply(machine, "insert", count=1)  # from now on it shares no index with the original
        return prepare(machine, way)

    def added(self, method: str) -> str:
        """Return what an index and what a second table add to a command."""
        samples: dict[str, list[float]] = {"none": [], "index": [], "second": []}
        for number in random.sample(range(self._rows), CALLS):
            arguments = {"count": 1} if method == "insert" else {"number": number}
            for way in random.sample([*samples], len(samples)):
                samples[way].append(apply(self._machine(way), method, **arguments))
        none, index, second = map(median, samples.values())
        return f"{index - none} {second - none}"

    def count(self, way: str) -> float:
        machine = self._machine(way)
        if way == "index":
            return median(cpu_us(machine.count_by) for _ in range(CALLS))
        return cpu_us(machine.count_in_loop)

    def memory(self, way: str) -> float:
        rows = min(self._rows, LARGE_COMMAND_ROWS // 2)
        machine = filled(rows)
        gc.collect()
        tracemalloc.start()
        try:
            prepare(machine, way)
            gc.collect()
            return tracemalloc.get_traced_memory()[0] / rows
        finally:
            tracemalloc.stop()

    def unique(self, way: str) -> float:
        rows = min(self._rows, LARGE_COMMAND_ROWS)
        return apply(Jobs(second=way == "second"), "insert_unique", count=rows) / rows

    @cached_property
    def _remote(self) -> Jobs:
        address, endpoint = free_addresses(2)
        replica = Replica(
            address, client_address=endpoint, directory=self._directory, timeout_s=TIMEOUT_S
        )
        replica.replicate(Jobs(self._filled.jobs))
        self._running.enter_context(replica)
        client = self._running.enter_context(SyncClient([endpoint]))
        return proxy(client, Jobs, timeout_s=TIMEOUT_S)

    def page(self, side: str) -> float:
        """Return the time of the "member" or of the "client", which works in this thread."""
        remote, samples = self._remote, []
        for first in random.choices(range(self._rows - PAGE_ROWS + 1), k=PAGES):
            process_s, client_s = time.process_time(), time.thread_time()
            assert len(remote.page(first)[0]) == PAGE_ROWS
            client_s = time.thread_time() - client_s
            member_s = time.process_time() - process_s - client_s
            samples.append(client_s if side == "client" else member_s)
        return 1e6 * median(samples)


def main() -> None:
    logging.getLogger("consensus").setLevel(logging.ERROR)
    with ExitStack() as running:
        loads = Loads(sys.argv[1], int(sys.argv[2]), running)
        for load, argument in map(str.split, sys.stdin):
            print(getattr(loads, load)(argument), flush=True)


if __name__ == "__main__":
    main()
