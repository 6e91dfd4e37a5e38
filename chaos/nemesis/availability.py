"""Measures how soon members serve during and after each fault.

A fault lasts until the members that should serve do so, or until the limit is over. So short faults
can be checked against a generous limit, and only a failing check takes long.

Nothing is required while faults overlap, or if the cluster had not recovered before the fault.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Final

import attrs

from chaos.cluster.cluster import START_TIMEOUT_S, Cluster
from chaos.cluster.probes import KvProbe
from chaos.cluster.rpc import CallFailed
from chaos.cluster.targets.base import Api
from chaos.history.format import AvailabilityEvent, Service
from chaos.history.recorder import Recorder
from chaos.nemesis.plan import PlannedFault

AVAILABLE_WITHIN_S: Final = 10.0
"""Default of ``chaos run --available-within``."""

HANG_DETECTION_S: Final = {"worker.hang": 4.0, "worker.main_hang": 20.0}
"""Added to the limit if only unanswered pings reveal the fault: the member's, or the client's."""

STARTS_ALLOWED: Final = 2
"""If a process was started, the limit grows by this multiple of the cluster's time to start."""

SLOWDOWN_MAX: Final = 4.0
POLL_S: Final = 0.1
CALL_TIMEOUTS_S: Final = (0.5, 4.0)
"""The deadline of a probe grows from the first to the second."""

_SERVING: Final = (Service.READ, Service.LEASE, Service.WRITE, Service.WATCH)
_RECOVERED: Final = (Service.READ, Service.WRITE, Service.WATCH)

_OTHERS_SERVE: Final = (
    *("proc.kill", "proc.pause", "proc.restart_loop", "net.partition", "net.stall", "net.swallow"),
    *("disk.", "host.", "dns.hang", "worker.main_hang"),
)
_ALL_SERVE: Final = ("clock.", "admin.", "dns.slow", "dns.dead_", "worker.kill", "worker.hang")


@attrs.frozen
class Requirement:
    """The services that each member must provide, in the order in which they are tested.

    Args:
        exempt: number of members that need not provide them.
        extra_s: added to the limit.
    """

    services: Mapping[str, Sequence[Service]] = attrs.Factory(dict)
    exempt: int = 0
    extra_s: float = 0.0


def required_during(
    fault: PlannedFault, targets: Sequence[str], members: Sequence[str]
) -> Requirement:
    """Return what a cluster must provide during a fault. Slow links and members may delay all."""
    kind, shape = fault.kind, fault.options.get("shape", "isolate")
    minority = (len(members) - 1) // 2
    extra_s = HANG_DETECTION_S.get(kind, 0.0)
    services: dict[str, Sequence[Service]] = dict.fromkeys(members, _SERVING)
    if kind.startswith(_ALL_SERVE) or shape == "clients":
        extra_s += 2 * float(fault.options.get("delay_ms", 0)) / 1000  # its own name, then others
        return Requirement(services, extra_s=extra_s)
    if shape in ("bridge", "partial") or (kind == "net.partition" and fault.target == "majority"):
        return Requirement() if shape == "majorities-ring" else Requirement(services, minority)
    is_slow = kind == "disk.slow" or shape != "isolate"
    if is_slow or len(targets) > minority or not kind.startswith(_OTHERS_SERVE):
        return Requirement()
    own = {"disk.stall": [Service.LEASE], "worker.main_hang": [Service.FAILOVER]}.get(kind, [])
    return Requirement(services | dict.fromkeys(targets, own), extra_s=extra_s)


class AvailabilityMonitor:
    """Probes the members without proxies, and records ``AvailabilityEvent``."""

    def __init__(self, cluster: Cluster, recorder: Recorder, limit_s: float) -> None:
        self._cluster = cluster
        self._recorder = recorder
        self._limit_s = limit_s
        self._probes: dict[str, KvProbe] = {}
        self._faults = 0
        """Number of faults that have started."""
        self._healthy_after = -1
        """``_faults`` when all members last served."""
        self._starts = 0
        """Number of process starts until then."""

    async def start(self) -> None:
        """Grant the leases and open the watches, before any fault."""
        await self._check_all("before the faults", START_TIMEOUT_S)

    async def close(self) -> None:
        for probe in self._probes.values():
            await probe.close()

    def fault_starts(self) -> None:
        """End the running checks without a result."""
        self._faults += 1

    async def check_during(self, fault: PlannedFault, targets: Sequence[str]) -> None:
        if self._faults == self._healthy_after + 1:
            required = required_during(fault, targets, self._cluster.members)
            await self._check(f"during {fault.label}", required, lambda: False)

    async def check_after(self, fault: PlannedFault) -> None:
        """Check all members, when no fault is active any more."""
        await self._check_all(f"after {fault.label}", 0.0)

    async def _check_all(self, when: str, extra_s: float) -> None:
        members, processes = self._cluster.members, self._cluster.processes

        def one_has_ended() -> bool:  # as it should after a disk error; the recovery restarts it
            return not all(processes[member].running for member in members)

        required = Requirement(dict.fromkeys(members, _RECOVERED), extra_s=extra_s)
        faults = self._faults
        if await self._check(when, required, one_has_ended):
            self._healthy_after, self._starts = faults, self._process_starts()

    async def _check(self, when: str, required: Requirement, is_void: Callable[[], bool]) -> bool:
        """Wait until a requirement is met, or the limit is over; return whether it was met."""
        services = {
            member: tested
            for member in required.services
            if (
                tested := [
                    service
                    for service in required.services[member]
                    if service is Service.READ or self._cluster.target.api is Api.KV
                ]
            )
        }
        if not services:
            return False
        limit_s = self._limit_s + required.extra_s
        if self._process_starts() > self._starts:
            limit_s += STARTS_ALLOWED * self._cluster.start_s
        faults, began_s, counted_s = self._faults, time.monotonic(), 0.0
        missing = {member: (tested[0], "no answer") for member, tested in services.items()}
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(self._probe(*item, missing)) for item in services.items()]
            while len(missing) > required.exempt and counted_s < limit_s:
                await asyncio.wait(tasks, timeout=POLL_S)
                counted_s += POLL_S / _slowdown()
                if faults != self._faults or is_void():
                    break
            for task in tasks:
                task.cancel()
        is_met = len(missing) <= required.exempt
        if faults != self._faults or (not is_met and is_void()):
            return False
        seconds = round(time.monotonic() - began_s, 2)
        served = tuple(member for member in services if member not in missing)
        self._recorder.availability(
            AvailabilityEvent(when, served, seconds, round(limit_s, 1), {} if is_met else missing)
        )
        return is_met

    async def _probe(
        self, member: str, services: Sequence[Service], missing: dict[str, tuple[Service, str]]
    ) -> None:
        """Try each service until it works; keep the current one and its error in ``missing``."""
        timeout_s, timeout_max_s = CALL_TIMEOUTS_S
        for service in services:
            missing[member] = service, "no answer"
            while True:
                began_s = time.monotonic()
                try:
                    await self._test_of(member, service)(timeout_s)
                    break
                except CallFailed as error:
                    missing[member] = service, str(error)[:200]
                timeout_s = min(max(timeout_s, 1.5 * (time.monotonic() - began_s)), timeout_max_s)
                await asyncio.sleep(POLL_S)
        del missing[member]

    def _test_of(self, member: str, service: Service) -> Callable[[float], Awaitable[None]]:
        if self._cluster.target.api is not Api.KV:
            return partial(self._cluster.probe, member)
        if member not in self._probes:
            self._probes[member] = KvProbe(self._cluster.control(member).address)
        probe = self._probes[member]
        tests: dict[Service, Callable[[float], Awaitable[None]]] = {
            Service.READ: probe.probe,
            Service.WRITE: probe.write,
            Service.LEASE: probe.renew,
            Service.WATCH: probe.watch,
            Service.FAILOVER: probe.watch_ends,
        }
        return tests[service]

    def _process_starts(self) -> int:
        return sum(process.starts for process in self._cluster.processes.values())


def _slowdown() -> float:
    """Return the other runnable threads per core: on an overloaded machine time counts less."""
    runnable = int(Path("/proc/loadavg").read_text().split()[3].partition("/")[0]) - 1
    return min(max(1.0, runnable / (os.cpu_count() or 1)), SLOWDOWN_MAX)
