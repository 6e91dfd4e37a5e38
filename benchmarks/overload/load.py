"""Measures a system's capacity in a closed loop, and offers multiples of it in an open loop."""

from __future__ import annotations

import asyncio
import re
import statistics
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from benchmarks.common.figures import cpu_seconds, quantile, ratio, with_children
from benchmarks.kvstore.rounds import BenchmarkFailed
from benchmarks.overload.systems import Connection, Outcome, System, Work

CAPACITY_CALLERS: Final = 32
WARM_UP_CALLS: Final = 5
NORMAL_MARGIN_S: Final = 0.05
"""A call is normal if it takes at most twice as long as before the load, plus this margin."""
PROBE_PAUSE_S: Final = 0.01
SAMPLE_INTERVAL_S: Final = 0.25


class Call(NamedTuple):
    """The times are relative to the start of the load."""

    outcome: Outcome
    due_s: float
    started_s: float
    ended_s: float


class Point(NamedTuple):
    """The result of one load on one system. RESULTS.md defines the figures.

    ``recovery_s`` is None if service was not normal within the limit, and ``leader_changed`` is
    None if the system did not report a term. Figures per successful call are None without one.
    """

    system: str
    capacity: float
    load: float
    rate: float
    p50_ms: float | None
    p99_ms: float | None
    not_applied: float
    unknown: float
    lateness_ms: float
    recovery_s: float | None = None
    cpu_ms: float | None = None
    leader_changed: bool | None = None
    memory_mib: float | None = None


class Usage:
    """The CPU time of some servers since construction, and the peak memory of the largest."""

    def __init__(self, pids: Sequence[int]) -> None:
        self._servers = [with_children([pid]) for pid in pids]
        self._cpu_s: dict[int, float] = {}
        self.memory_mib = 0.0
        self.sample()
        self._initial_cpu_s = sum(self._cpu_s.values())

    @property
    def cpu_s(self) -> float:
        return sum(self._cpu_s.values()) - self._initial_cpu_s

    def sample(self) -> None:
        for pids in self._servers:
            memory_kib = 0
            for pid in pids:
                with suppress(FileNotFoundError, ProcessLookupError):  # a child may have exited
                    self._cpu_s[pid] = cpu_seconds([pid])
                    status = Path(f"/proc/{pid}/status").read_text()
                    memory_kib += sum(map(int, re.findall(r"RssAnon:\s*(\d+)", status)))
            self.memory_mib = max(self.memory_mib, memory_kib / 1024)

    async def keep_sampling(self) -> None:
        while True:
            await asyncio.sleep(SAMPLE_INTERVAL_S)
            self.sample()


async def measure_capacity(system: System, work: Work, seconds: float) -> float:
    """Return the calls per second of callers that each wait for their response."""

    async def caller() -> list[Outcome]:
        outcomes = [await connection.call()]
        while time.monotonic() - began < seconds:
            outcomes.append(await connection.call())
        return outcomes

    async with system.start(work) as connection:
        await _warm_up(system, connection)
        began = time.monotonic()
        callers = await asyncio.gather(*(caller() for _ in range(CAPACITY_CALLERS)))
        elapsed_s = time.monotonic() - began
    outcomes = [outcome for each in callers for outcome in each]
    _require_success(system, outcomes)
    return len(outcomes) / elapsed_s


async def measure_point(
    system: System, work: Work, capacity: float, load: float, seconds: float, recovery_s: float
) -> Point:
    """Offer ``load`` times the capacity to new servers, and wait until they recover."""
    async with system.start(work) as connection:
        normal_s = 2 * await _warm_up(system, connection) + NORMAL_MARGIN_S
        first_term = await connection.term()
        usage = Usage(connection.pids)
        sampling = asyncio.create_task(usage.keep_sampling())
        try:
            calls = await offer(connection, load * capacity, seconds)
            recovered_s = await wait_for_recovery(connection, normal_s, recovery_s)
        finally:
            sampling.cancel()
        usage.sample()
        last_term = await connection.term()
    successes = sum(call.outcome is Outcome.SUCCESS for call in calls)
    return summarize(system.name, capacity, load, seconds, calls)._replace(
        recovery_s=recovered_s,
        cpu_ms=ratio(1000 * usage.cpu_s, successes),
        leader_changed=None if None in (first_term, last_term) else first_term != last_term,
        memory_mib=usage.memory_mib,
    )


async def offer(connection: Connection, rate: float, seconds: float) -> list[Call]:
    """Start calls at regular intervals, and return when the last one has ended."""

    async def call(due_s: float) -> None:
        started_s = time.monotonic() - began
        outcome = await connection.call()
        calls.append(Call(outcome, due_s, started_s, time.monotonic() - began))

    calls: list[Call] = []
    began = time.monotonic()
    async with asyncio.TaskGroup() as tasks:
        for number in range(max(1, round(rate * seconds))):
            if (wait_s := began + number / rate - time.monotonic()) > 0:
                await asyncio.sleep(wait_s)
            tasks.create_task(call(number / rate))
    return calls


async def wait_for_recovery(
    connection: Connection, normal_s: float, limit_s: float
) -> float | None:
    """Return the time until a call starts that succeeds in ``normal_s``; None after the limit."""
    began = time.monotonic()
    with suppress(TimeoutError):
        async with asyncio.timeout(limit_s):
            while True:
                started = time.monotonic()
                outcome = await connection.call()
                if outcome is Outcome.SUCCESS and time.monotonic() - started <= normal_s:
                    return started - began
                await asyncio.sleep(PROBE_PAUSE_S)
    return None


def summarize(
    system: str, capacity: float, load: float, seconds: float, calls: Sequence[Call]
) -> Point:
    """Return what the callers saw."""
    successes = [call for call in calls if call.outcome is Outcome.SUCCESS]
    # Queues are still empty in the first third, and no more calls arrive after the end.
    steady = sum(seconds / 3 <= call.ended_s < seconds for call in successes)
    # From the time at which a call was due, so that a late generator cannot hide a delay.
    latencies_ms = sorted(1000 * (call.ended_s - call.due_s) for call in successes)
    counts = Counter(call.outcome for call in calls)
    return Point(
        system,
        capacity,
        load,
        rate=steady / (seconds * 2 / 3),
        p50_ms=quantile(latencies_ms, 0.5) if successes else None,
        p99_ms=quantile(latencies_ms, 0.99) if successes else None,
        not_applied=counts[Outcome.NOT_APPLIED] / len(calls),
        unknown=counts[Outcome.UNKNOWN] / len(calls),
        lateness_ms=1000 * max(call.started_s - call.due_s for call in calls),
    )


async def _warm_up(system: System, connection: Connection) -> float:
    """Return the median latency without load, in seconds."""
    times_s = []
    for _ in range(WARM_UP_CALLS):
        began = time.monotonic()
        _require_success(system, [await connection.call()])
        times_s.append(time.monotonic() - began)
    return statistics.median(times_s)


def _require_success(system: System, outcomes: Sequence[Outcome]) -> None:
    if any(outcome is not Outcome.SUCCESS for outcome in outcomes):
        raise BenchmarkFailed(
            f"a call to {system.name} failed without overload: raise --timeout, or lower "
            "--sleep-ms or --keys"
        )
