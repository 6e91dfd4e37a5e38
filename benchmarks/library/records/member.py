"""A group of one member, which runs the load named in each input line and prints its CPU time.

It uses only public names, so it also runs with an earlier release.
"""

from __future__ import annotations

import asyncio
import logging
import sys
import time
from collections.abc import Awaitable, Callable
from typing import Final

from benchmarks.library.records.machine import PlainScheduler
from benchmarks.library.scheduler.machine import PAGE_ROWS, sample_request
from consensus import Replica, SyncClient, proxy

COROUTINES: Final = 64
FILL_ROWS: Final = 500
TIMEOUT_S: Final = 300


class Loads:
    """Each load returns the number of its units, such as rows or calls."""

    def __init__(self, directory: str, address: str, endpoint: str, rows: str) -> None:
        self.replica = Replica(
            address, client_address=endpoint, directory=directory, timeout_s=TIMEOUT_S
        )
        self.client = SyncClient([endpoint])
        self._local = self.replica.replicate(PlainScheduler())
        self._remote = proxy(self.client, PlainScheduler, timeout_s=TIMEOUT_S)
        self._rows = int(rows)

    def start(self) -> int:
        self.replica.start()
        self._local.count()
        return self._rows

    def fill(self) -> int:
        for first in range(0, self._rows, FILL_ROWS):
            self._local.fill(min(FILL_ROWS, self._rows - first))
        return self._rows

    def read(self) -> int:
        self._local.visit(change=False)
        return PAGE_ROWS

    def change(self) -> int:
        self._local.visit(change=True)
        return PAGE_ROWS

    def page(self) -> int:
        assert len(self._remote.page()) == PAGE_ROWS
        return 1

    def count(self) -> int:
        return asyncio.run(_concurrently(self._local.count.aio))

    def cycle(self) -> int:
        return asyncio.run(_concurrently(self._cycle))

    async def _cycle(self) -> None:
        await self._local.submit.aio(sample_request())
        job = await self._local.claim.aio("w1")
        await self._local.complete.aio(job.number)


async def _concurrently(call: Callable[[], Awaitable[object]]) -> int:
    await asyncio.gather(*(call() for _ in range(COROUTINES)))
    return COROUTINES


def _cpu_s(load: str) -> float:
    # A blocking client works in the calling thread, so the other threads are the member.
    return time.process_time() - (time.thread_time() if load == "page" else 0)


def main() -> None:
    logging.getLogger("consensus").setLevel(logging.ERROR)
    loads = Loads(*sys.argv[1:])
    with loads.client:
        for load in map(str.strip, sys.stdin):
            before_s = _cpu_s(load)
            units = getattr(loads, load)()
            print(1e6 * (_cpu_s(load) - before_s) / units, flush=True)
    loads.replica.stop()


if __name__ == "__main__":
    main()
