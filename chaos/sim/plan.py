"""Injects the faults of a plan (``chaos plan``) into the simulator, in virtual time.

Faults of client connections, of single bytes, and most administrative calls cannot be simulated:
the simulator transfers whole messages, and its clients have no network.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable
from random import Random
from typing import Final

import attrs

from chaos.nemesis.plan import Plan, PlanError, PlannedFault
from chaos.nemesis.shapes import flows_of
from chaos.sim.cluster import SimulatedCluster
from chaos.sim.disk import CrashMode
from chaos.sim.eventloop import SECOND_US
from chaos.sim.member import SimulatedMember

POLL_US: Final = SECOND_US // 20
SERVING_TIMEOUT_US: Final = 10 * SECOND_US
"""A fault that waits for a serving cluster comes after this time in any case."""

SIMULATED_FAULTS: Final = frozenset(
    {
        *("net.partition", "net.stall", "net.flap"),
        *("proc.kill", "proc.pause", "proc.restart_loop", "proc.rolling_restart"),
        *("disk.power_loss", "disk.sync_error", "disk.full", "disk.stall", "disk.slow"),
        *("clock.skew", "clock.strobe", "admin.transfer"),
    }
)
"""The fault types that can be simulated."""

_CRASH_MODES: Final = {
    "all": CrashMode.LOSE_ALL,
    "torn": CrashMode.KEEP_PREFIX,
    "some": CrashMode.KEEP_SOME,
}


def check_simulable(plan: Plan) -> None:
    """Raise ``PlanError`` for the first fault of a plan that cannot be simulated."""
    for number, fault in enumerate(plan.faults, start=1):
        if fault.kind not in SIMULATED_FAULTS or fault.options.get("shape") == "clients":
            raise PlanError(
                f"fault {number}: {fault.label} cannot be simulated; supported are "
                f"{', '.join(sorted(SIMULATED_FAULTS))} (but not for links of clients)"
            )


@attrs.define
class PlanRunner:
    """Injects the faults of a plan into a cluster that has no others, until ``until_us``."""

    _plan: Plan
    _cluster: SimulatedCluster
    _until_us: int
    _delay: int = 0
    _in_progress: int = 0

    def schedule(self, position: int = 0) -> None:
        """Schedule the fault at this position of the plan; each schedules the next."""
        if position >= len(self._plan.faults):
            return
        fault = self._plan.faults[position]
        planned = int(fault.at_s * SECOND_US)
        delay = 0 if fault.when_serving else self._delay
        self._cluster.call_at(planned + delay, lambda _: self._begin(position, planned))

    def _begin(self, position: int, planned: int) -> None:
        fault, cluster = self._plan.faults[position], self._cluster
        if cluster.now > self._until_us:
            return
        if fault.when_serving:
            if not self._all_serve() and cluster.now < planned + SERVING_TIMEOUT_US:
                cluster.call_at(cluster.now + POLL_US, lambda _: self._begin(position, planned))
                return
            self._delay = cluster.now - planned
        self._inject(position, fault)
        self.schedule(position + 1)

    def _all_serve(self) -> bool:
        running = all(member.driver is not None for member in self._cluster.members.values())
        return running and not self._in_progress and self._cluster.leader() is not None

    def _inject(self, position: int, fault: PlannedFault) -> None:
        cluster = self._cluster
        rng = Random(f"{self._plan.seed}/fault/{position + 1}")
        targets = [cluster.members[name] for name in self._targets(fault, rng)]
        ends = cluster.now + int(fault.for_s * SECOND_US)
        cluster.note(fault.kind, *(member.name for member in targets))
        cluster.count(fault.kind)
        undo = self._apply(fault, targets, ends, rng)
        self._in_progress += 1

        def end(_: None) -> None:
            self._in_progress -= 1
            cluster.note("end", fault.kind)
            if undo is not None:
                undo()

        cluster.call_at(ends, end)

    def _targets(self, fault: PlannedFault, rng: Random) -> list[str]:
        names = list(self._cluster.members)
        leader = self._cluster.leader()
        match fault.target:
            case "all":
                return names
            case "minority":
                return rng.sample(names, (len(names) - 1) // 2)
            case "majority":
                return rng.sample(names, len(names) // 2 + 1)
            case "leader":
                return [leader.name if leader else rng.choice(names)]
            case "follower":
                return [rng.choice([n for n in names if leader is None or n != leader.name])]
            case member:
                return [member]

    def _apply(
        self, fault: PlannedFault, targets: list[SimulatedMember], ends: int, rng: Random
    ) -> Callable[[], None] | None:
        """Apply a fault; return what undoes it, or None if it ends by itself."""
        cluster = self._cluster
        match fault.kind:
            case "net.partition" | "net.stall" | "net.flap":
                return self._disturb_links(fault, targets, ends, rng)
            case "clock.skew" | "clock.strobe":
                return self._shift_clocks(fault, targets, ends)
            case "admin.transfer":
                self._repeat(fault, ends, self._transfer)
            case "proc.pause":
                for member in targets:
                    member.paused_until = ends
            case "proc.restart_loop":
                self._repeat(fault, ends, lambda: _restart(targets))
            case "proc.rolling_restart":
                for number, member in enumerate(targets):
                    cluster.call_at(cluster.now + number * SECOND_US, _restart, [member])
            case "proc.kill" | "disk.power_loss":
                mode = _CRASH_MODES.get(str(fault.options.get("leaves")), CrashMode.KEEP_ALL)
                _crash(targets, mode)
                return lambda: _start(targets)
            case _:
                return _disturb_disks(fault, targets, ends)
        return None

    def _disturb_links(
        self, fault: PlannedFault, targets: list[SimulatedMember], ends: int, rng: Random
    ) -> Callable[[], None] | None:
        network = self._cluster.network
        names, all_names = [member.name for member in targets], list(self._cluster.members)
        if fault.kind == "net.partition":
            links = flows_of(fault, names, all_names, rng)
        else:
            links = [
                (one, other)
                for one in all_names
                for other in all_names
                if one != other and (one in names or other in names)
            ]
        if fault.kind == "net.flap":
            is_cut = False

            def toggle() -> None:
                nonlocal is_cut
                (network.restore if is_cut else network.cut)(links)
                is_cut = not is_cut

            self._repeat(fault, ends, toggle)
            return lambda: toggle() if is_cut else None
        if fault.kind == "net.stall" or fault.options["mode"] == "stall":
            network.stall(links, ends)
            return None
        network.cut(links)
        return lambda: network.restore(links)

    def _shift_clocks(
        self, fault: PlannedFault, targets: list[SimulatedMember], ends: int
    ) -> Callable[[], None]:
        by_ms = int(fault.options["by_ms"])

        def shift(to_ms: int) -> None:
            for member in targets:
                member.clock_offset_ms = to_ms

        if fault.kind == "clock.strobe":
            offsets_ms = itertools.cycle((by_ms, 0))
            self._repeat(fault, ends, lambda: shift(next(offsets_ms)))
        else:
            shift(by_ms)
        return lambda: shift(0)

    def _repeat(self, fault: PlannedFault, ends: int, action: Callable[[], None]) -> None:
        """Run an action now, and at the fault's interval until it ends."""
        interval_s = float(fault.options.get("every_s", 0)) or (
            float(fault.options["every_ms"]) / 1000
        )
        cluster = self._cluster

        def run(_: None) -> None:
            if cluster.now < ends:
                action()
                cluster.call_at(cluster.now + int(interval_s * SECOND_US), run)

        run(None)

    def _transfer(self) -> None:
        """Transfer leadership to the voter after the leader."""
        leader = self._cluster.leader()
        if leader is not None:
            voters = list(leader.core.configuration.voters)
            target = voters[(voters.index(leader.name) + 1) % len(voters)]
            if target != leader.name:
                leader.transfer_leadership(target)


def _disturb_disks(
    fault: PlannedFault, targets: list[SimulatedMember], ends: int
) -> Callable[[], None]:
    for member in targets:
        if fault.kind == "disk.full":
            member.disk.full = True
        elif fault.kind == "disk.sync_error":
            member.disk.fail_next_sync = True
        else:
            member.slow_until = ends

    def undo() -> None:
        for member in targets:
            member.disk.full = member.disk.fail_next_sync = False
        _start(targets)

    return undo


def _crash(targets: list[SimulatedMember], mode: CrashMode) -> None:
    for member in targets:
        if member.driver is not None:
            member.crash(mode)


def _start(targets: list[SimulatedMember]) -> None:
    for member in targets:
        member.start()


def _restart(targets: list[SimulatedMember]) -> None:
    _crash(targets, CrashMode.KEEP_ALL)
    _start(targets)
