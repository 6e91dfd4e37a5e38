"""Carries out a plan of faults on a cluster, and records the faults in the history.

A fault without an effect tests nothing. So each fault lasts at least until an effect is observed,
such as a member that does not serve, a refused connection or an exit code. The history's fault
event has this observation as its evidence.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from random import Random
from typing import Final

from chaos.cluster.cluster import Cluster, ClusterFailed
from chaos.history.recorder import Recorder
from chaos.nemesis.aims import Aim, AimedIsolation, AimedPause
from chaos.nemesis.availability import STARTS_ALLOWED, AvailabilityMonitor
from chaos.nemesis.injectors import INJECTORS
from chaos.nemesis.injectors.base import Injector
from chaos.nemesis.injectors.bursts import Burst
from chaos.nemesis.packages import PAUSE_S
from chaos.nemesis.plan import Plan, PlanError, PlannedFault
from chaos.nemesis.rollout import Rollout
from chaos.workloads.bursts import BurstCallers
from chaos.workloads.error_paths import ErrorPaths
from consensus.runtime.concurrency.tasks import cancel_and_wait

POLL_S: Final = 0.05
LEADER_TIMEOUT_S: Final = 10.0
LEADER_TIMEOUT_OVERLAP_S: Final = 2.0
"""During other faults there may be no leader; then a fault of the leader affects any member."""

SERVING_TIMEOUT_S: Final = 10.0
"""The next fault starts after this time, even if not all members serve again."""

_AS_PLANNED: Final = Aim()


class Nemesis:
    """Carries out a plan.

    Args:
        seconds: duration of the load. Faults that wait for the cluster to serve may be delayed; if
            one would not end in time, it and all later ones are skipped. None: no fault is
            skipped.
        availability: checks the members during and after each fault, which may prolong it.
        error_paths: directs calls at the first isolation and at the first pause of a leader that
            overlap no other fault; see ``aims``.
        rollout: advances before the first fault and before each fault that waits for the cluster
            to serve, because no other fault is active then. It finishes after the last fault.
        callers: make the calls of bursts; needed only for a plan with a burst.
        required_turns: the number of initial turns that are never skipped. A turn is a fault that
            waits for the cluster to serve, together with the faults that overlap it.
    """

    def __init__(
        self,
        cluster: Cluster,
        plan: Plan,
        recorder: Recorder,
        seconds: float | None,
        availability: AvailabilityMonitor | None = None,
        error_paths: ErrorPaths | None = None,
        rollout: Rollout | None = None,
        callers: BurstCallers | None = None,
        required_turns: int = 1,
    ) -> None:
        self._cluster = cluster
        self._plan = plan
        self._recorder = recorder
        self._seconds = seconds
        self._availability = availability
        self._error_paths = error_paths
        self._rollout = rollout
        self._callers = callers
        self._turns = [n for n, fault in enumerate(plan.faults, 1) if n == 1 or fault.when_serving]
        """The number of the first fault of each turn."""
        self._optional_turns = self._turns[required_turns:]
        self._used_aims: set[type[Aim]] = set()
        self._prolonged_s = 0.0
        """The time that aims have added, which does not count towards ``seconds``."""
        self.active: list[PlannedFault] = []

    async def run(self) -> None:
        """Carry out the plan; return when all faults have ended."""
        members = self._cluster.members
        for fault in self._plan.faults:
            if fault.target[1:].isdigit() and fault.target not in members:
                raise PlanError(
                    f"{fault.kind} has the target {fault.target}; there are {', '.join(members)}"
                )
        began = time.monotonic()
        delay_s = 0.0
        tasks: list[asyncio.Task[None]] = []
        try:
            for number, fault in enumerate(self._plan.faults, start=1):
                start = began + fault.at_s + delay_s
                if fault.when_serving:
                    await asyncio.gather(*tasks)
                    tasks.clear()
                    start = began + fault.at_s
                    if number > 1:
                        with suppress(ClusterFailed):
                            await self._cluster.wait_serving(SERVING_TIMEOUT_S)
                        start = max(start, time.monotonic() + PAUSE_S[0])
                    delay_s = start - began - fault.at_s
                    ends = start + fault.for_s - self._prolonged_s
                    is_late = self._seconds and ends > began + self._seconds
                    if is_late and number in self._optional_turns:
                        break
                await _sleep_until(start, tasks)
                delay_s += await self._advance_rollout(number)
                tasks.append(asyncio.create_task(self._carry_out(number, fault)))
            await asyncio.gather(*tasks)
            if self._rollout is not None:
                await self._rollout.finish()
        finally:
            await cancel_and_wait(*tasks)

    async def _advance_rollout(self, number: int) -> float:
        """Make the restarts that precede a fault, and return how long they have delayed it."""
        turns = self._turns
        if self._rollout is None or number not in turns:
            return 0.0
        began = time.monotonic()
        is_restarting = await self._rollout.before_fault(turns.index(number) + 1, len(turns))
        if is_restarting and self._availability is not None:
            self._availability.fault_starts()  # The restart and the fault overlap.
        return time.monotonic() - began

    async def _carry_out(self, number: int, fault: PlannedFault) -> None:
        rng = Random(f"{self._plan.seed}/fault/{number}")
        record = self._recorder.fault
        self.active.append(fault)
        if self._availability is not None:
            self._availability.fault_starts()
        try:
            try:
                targets = await self._choose_targets(fault, rng)
            except ClusterFailed as error:
                record(fault.kind, "effect", [fault.target], str(error)[:200], False, number)
                return
            injector = INJECTORS[fault.kind](self._cluster, fault, targets, rng, self._recorder)
            if isinstance(injector, Burst):
                assert self._callers is not None
                injector.callers = self._callers
            aim = self._take_aim(number, injector)
            chosen = time.monotonic()
            await aim.prepare()
            began = time.monotonic()
            record(fault.kind, "start", targets, fault.label, number=number)
            try:
                await injector.start()
                evidence = await wait_for_evidence(injector, began)
                text = f"{fault.target}: {evidence or injector.why_no_effect}"
                record(fault.kind, "effect", targets, text, bool(evidence), number)
                if self._availability is not None:
                    await self._availability.check_during(fault, targets)
                if evidence:
                    await aim.hold()
                await asyncio.sleep(max(0.0, began + fault.for_s - time.monotonic()))
                await injector.stop()
                await aim.release()
            finally:
                await injector.end_loop()
            record(fault.kind, "end", targets, number=number)
        finally:
            self.active.remove(fault)
        if self._availability is not None and not self.active:
            await self._availability.check_after(fault)
        if aim is not _AS_PLANNED:
            await aim.follow_up()
            self._prolonged_s += time.monotonic() - chosen - fault.for_s

    def _take_aim(self, number: int, injector: Injector) -> Aim:
        """Use each aim once, for a fault that can last longer without an overlap."""
        fault = injector.fault
        following = self._plan.faults[number : number + 1]
        is_alone = len(self.active) == 1 and all(later.when_serving for later in following)
        pauses_leader = (fault.kind, fault.target) == ("proc.pause", "leader")
        if self._error_paths is None or not is_alone or not (fault.isolates or pauses_leader):
            return _AS_PLANNED
        kind = AimedIsolation if fault.isolates else AimedPause
        if kind in self._used_aims:
            return _AS_PLANNED
        self._used_aims.add(kind)
        return kind(injector, self._error_paths, number)

    async def _choose_targets(self, fault: PlannedFault, rng: Random) -> list[str]:
        members = list(self._cluster.members)
        match fault.target:
            case "all":
                return members
            case "minority":
                return rng.sample(members, (len(members) - 1) // 2)
            case "majority":
                return rng.sample(members, len(members) // 2 + 1)
            case "leader":
                return [await self._find_leader(fault, rng)]
            case "follower":
                leader = await self._find_leader(fault, rng)
                return [rng.choice([member for member in members if member != leader])]
            case member:
                return [member]

    async def _find_leader(self, fault: PlannedFault, rng: Random) -> str:
        if not self._cluster.reports_leader:
            return rng.choice(self._cluster.members)
        if fault.when_serving or len(self.active) == 1:
            return await self._cluster.leader(LEADER_TIMEOUT_S)
        try:
            return await self._cluster.leader(LEADER_TIMEOUT_OVERLAP_S)
        except ClusterFailed:
            return rng.choice(self._cluster.members)


async def wait_for_evidence(injector: Injector, began: float) -> str:
    """Return the evidence of an effect, "" if there is none until the fault's end."""
    restart_s = STARTS_ALLOWED * injector.cluster.start_s  # A user's program may start slowly.
    deadline = began + max(injector.fault.for_s, injector.evidence_timeout_s + restart_s)
    while True:
        evidence = await injector.evidence()
        if evidence or time.monotonic() > deadline:
            return evidence
        await asyncio.sleep(POLL_S)


async def _sleep_until(when: float, tasks: list[asyncio.Task[None]]) -> None:
    """Sleep until a time of the monotonic clock; raise the error of a task that fails before."""
    while (left := when - time.monotonic()) > 0:
        running = {task for task in tasks if not task.done()}
        for task in tasks:
            if task.done() and not task.cancelled() and task.exception() is not None:
                await task
        if running:
            await asyncio.wait(running, timeout=left, return_when=asyncio.FIRST_COMPLETED)
        else:
            await asyncio.sleep(left)
