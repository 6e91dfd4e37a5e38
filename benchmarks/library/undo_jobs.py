"""Two ways to get a job if and only if a command is kept: a push, or an event and a relay.

The relay runs in the leader's process, which is its fastest place.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
import time
from collections.abc import Iterator
from statistics import median
from typing import Any, Final

from consensus import MethodMachine, Replica, command, context, with_options
from statemachines import Queue, consume, subscribe

CALLERS: Final = 64
TIMEOUT_S: Final = 50.0
IDLE_S: Final = 0.02
"""The pause between single jobs, in which the worker begins to wait."""


class Outbox(MethodMachine):
    @command
    def push(self, queue: str) -> None:
        context.push(queue, {"order": 1})

    @command
    def relay(self, queue: str) -> None:
        context.emit([queue, {"order": 1}])


class JobLoads:
    """Adds the machines to a replica. A ``way`` is the name of a command of ``Outbox``."""

    def __init__(self, replica: Replica) -> None:
        self._outbox = replica.replicate(Outbox())
        self._queues = {name: replica.replicate(Queue(), name) for name in ("burst", "single")}

    @contextlib.contextmanager
    def _relaying(self) -> Iterator[None]:
        def relay(event: Any) -> None:
            queue, item = event.value
            with_options(self._queues[queue], idempotency_key=event.id).push(item)

        subscriber = subscribe(self._outbox, name="relay")
        thread = threading.Thread(target=subscriber.run, args=[relay])
        thread.start()
        try:
            yield
        finally:
            subscriber.close()
            thread.join()

    def measure(self, way: str, count: int) -> dict[str, float]:
        """Return the figures of single jobs, and of a burst of ``count`` jobs for each caller."""
        call = getattr(self._outbox, way)
        with self._relaying() if way == "relay" else contextlib.nullcontext():
            return {"ms": self._latency_ms(call, 5 * count), **self._burst(call, count)}

    def _latency_ms(self, call: Any, count: int) -> float:
        began_s: list[float] = []
        took_s: list[float] = []

        def send() -> None:
            began_s.append(time.monotonic())
            call("single")

        send()
        for job in consume(self._queues["single"], idle_s=TIMEOUT_S):
            took_s.append(time.monotonic() - began_s[-1])
            job.ack()
            if len(took_s) == count:
                return median(took_s) * 1000
            threading.Timer(IDLE_S, send).start()
        raise TimeoutError("a job has not arrived")

    def _burst(self, call: Any, count: int) -> dict[str, float]:
        async def caller() -> None:
            for _ in range(count):
                await call.aio("burst")

        async def callers() -> None:
            await asyncio.gather(*(caller() for _ in range(CALLERS)))

        queue, total = self._queues["burst"], CALLERS * count
        expected = queue.size()["free"] + total
        began_s, began_cpu_s = time.monotonic(), time.process_time()
        asyncio.run(callers())
        while queue.size()["free"] != expected:
            if time.monotonic() > began_s + TIMEOUT_S:
                raise TimeoutError("the queue does not have one job for each command")
            time.sleep(0.005)
        took_s, cpu_s = time.monotonic() - began_s, time.process_time() - began_cpu_s
        return {"rate": total / took_s, "cpu_us": cpu_s / total * 1e6}
