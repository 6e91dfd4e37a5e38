"""Measures the systems in turn, while all their servers and clients keep running."""

from __future__ import annotations

import sys
import tempfile
import time
from collections.abc import Callable, Generator, Sequence
from contextlib import ExitStack
from functools import partial
from itertools import product
from operator import methodcaller
from pathlib import Path
from typing import Any, Final, NamedTuple

from benchmarks.common.figures import quantile
from benchmarks.common.processes import GroupFailed, run_to_exit
from benchmarks.library.clients.data import ACCOUNTS, BALANCE
from benchmarks.library.clients.servers import Servers
from benchmarks.library.clients.sessions import READS, WRITES, Session
from benchmarks.library.clients.workers import Period, Worker, repeat

START: Final = "start"
"""The load of a new process that reads once."""
WARMUP_SHARE: Final = 0.15
SUBMIT_S: Final = 0.01


class Sample(NamedTuple):
    """One load on one system in one round. CPU times are for one call."""

    system: str
    load: str
    clients: int
    client_us: float
    server_us: float = 0
    rate: float = 0
    p99_ms: float = 0


class System:
    """Servers with their accounts and clients, which run until ``running`` is closed."""

    def __init__(
        self, kind: type[Servers], clients: int, running: ExitStack, *, secure: bool
    ) -> None:
        directory = running.enter_context(tempfile.TemporaryDirectory(prefix="raftyard-bench-"))
        self._servers = kind(Path(directory), secure=secure)
        running.callback(self._servers.stop)
        self._servers.start()
        self._workers: list[Worker] = []
        for _ in range(clients):
            self._workers.append(Worker(kind.session, self._servers.endpoint))
            running.callback(self._workers[-1].stop)
        self.loads = [load for load in (*READS, *WRITES) if hasattr(kind.session, load)]
        self._acknowledged = 0
        self._run(methodcaller("fill"), 1)
        for load in self.loads:  # opens all connections
            self._run(methodcaller(load), clients)
            self._count(load, clients)

    def measure(self, load: str, clients: int, seconds: float) -> Sample:
        before_s = self._servers.cpu_s()
        warmup_s = time.monotonic() + SUBMIT_S
        begin_s = warmup_s + WARMUP_SHARE * seconds
        period = Period(warmup_s, begin_s, begin_s + seconds)
        calls = self._run(partial(repeat, load=load, period=period), clients, seconds)
        server_s = self._servers.cpu_s() - before_s
        total = sum(each.total for each in calls)
        self._count(load, total)
        latencies_s = sorted(latency for each in calls for latency in each.latencies_s)
        return Sample(
            self._servers.name,
            load,
            clients,
            client_us=1e6 * sum(each.cpu_s for each in calls) / total,
            server_us=1e6 * server_s / total,
            rate=sum(each.in_period for each in calls) / seconds,
            p99_ms=1000 * quantile(latencies_s, 0.99),
        )

    def measure_start(self) -> Sample:
        """Measure a client from the start of Python to its first result."""
        session = self._servers.session
        code = (
            f"import os; from {session.__module__} import Endpoint, {session.__name__}; "
            f"session = {session.__name__}({self._servers.endpoint!r}); session.read(); os._exit(0)"
        )
        cpu_s, _ = run_to_exit(sys.executable, "-c", code)
        return Sample(self._servers.name, START, 1, client_us=1e6 * cpu_s)

    def verify(self) -> None:
        """Raise ``GroupFailed`` unless the stored totals agree with the acknowledged writes."""
        [stored] = self._run(methodcaller("totals"), 1)
        expected = ACCOUNTS * BALANCE, self._acknowledged
        if stored != expected:
            raise GroupFailed(
                f"{self._servers.name} has the balance and entries {stored} instead of {expected}"
            )

    def _count(self, load: str, calls: int) -> None:
        if load in WRITES:
            self._acknowledged += calls

    def _run(
        self, task: Callable[[Session], object], clients: int, seconds: float = 0
    ) -> list[Any]:
        for worker in self._workers[:clients]:
            worker.submit(task)
        time.sleep(seconds)
        return [worker.result() for worker in self._workers[:clients]]


def run_rounds(
    kinds: Sequence[type[Servers]],
    clients: Sequence[int],
    rounds: int,
    seconds: float,
    *,
    secure: bool,
) -> Generator[Sample, None, None]:
    """Measure each load on one system after the other, in reverse order in every second round."""
    with ExitStack() as running:
        systems = [System(kind, max(clients), running, secure=secure) for kind in kinds]
        for _ in range(rounds):
            for count, load, system in product(clients, (*READS, *WRITES), systems):
                if load in system.loads:
                    yield system.measure(load, count, seconds)
            for system in systems:
                yield system.measure_start()
            systems.reverse()
        for system in systems:
            system.verify()
