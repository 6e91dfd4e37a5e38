"""Proposes the commands whose time has come: timers, and the expiries of ready-made machines.

Only the leader proposes them, and it keeps no state of its own: what is due follows from the
applied state. A proposal can be lost or repeated, because an entry runs only what is still due.
Like a caller's command, a timer waits for the scripts and migrations that can be applied.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Final

from consensus.errors import ConsensusError, ProposalDropped
from consensus.problems import Code, Problem
from consensus.runtime.clock import SLEW
from consensus.types import Role

if TYPE_CHECKING:
    from consensus.group.member import GroupMember
    from consensus.group.node import Node

INTERVAL_S: Final = 0.25
SLEEP_MAX_S: Final = 1.0
"""The clock is read this often while something is pending, because the host may be suspended."""
PAUSE_S: Final = 0.01
"""Shortest time between two searches after commands have changed what is pending."""
RETRY_S: Final = 0.05
TIMEOUT_S: Final = 7.0
BATCH_TIMERS: Final = 256


class TimerRunner:
    """Sleeps until the first timer or expiry is due, while its member leads."""

    def __init__(self, group: GroupMember) -> None:
        self._group = group
        self._clock = group.parts.clock
        self.has_task = False
        """Whether ``run`` was called. A bare node with a plain machine does not call it."""
        self.propose_expiry: Callable[[bytes], Awaitable[object]] | None = None
        """None on a bare node, whose machines receive no commands for their expiries."""

    def next_timer_ms(self) -> int | None:
        """Return the timestamp at which the first timer is due, or None."""
        return self._group.machine.schedule.next_ms()

    async def propose_due(self) -> bool:
        """Propose the first commands that are due, and wait for them; return whether any was.

        Raises:
            ConsensusError: a proposal has failed, so its command may still be due.
        """
        group, timeout_s = self._group, self._group.parts.engine.scaled_timeout_s(TIMEOUT_S)
        if not group.gate.is_settled:
            return False
        if group.admission.needs_setup and self.next_timer_ms() is not None:
            await group.admission.wait_for_setup(timeout_s, ProposalDropped)
        now_ms = self._clock.now_ms()
        timers = group.machine.schedule.due_commands(now_ms, BATCH_TIMERS, group.logged_name)
        loop = asyncio.get_running_loop()
        for outcome in await group.parts.proposals.propose_all(timers, timeout_s, loop):
            if isinstance(outcome, ConsensusError):
                raise outcome
        if (propose := self.propose_expiry) is None:
            return bool(timers)
        expiries = self._group.adapter.due_commands(now_ms)
        for command in expiries:
            await propose(command)
        return bool(timers or expiries)

    async def run(self, leading: asyncio.Event) -> None:
        """Propose what is due while ``leading`` is set, until cancelled."""
        self.has_task = True
        changed = self._group.machine.due_changed
        while True:
            if not leading.is_set():
                self._group.reported.report("time zones", "")
                await leading.wait()
            if not self._group.gate.is_settled:
                await self._group.gate.wait_changed()
                continue
            changed.clear()
            self._report_unknown_zones()
            try:
                if await self.propose_due():
                    continue
            except ConsensusError:
                await asyncio.sleep(RETRY_S)
                continue
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._sleep_s()):
                    await changed.wait()
                    await asyncio.sleep(PAUSE_S)

    def _report_unknown_zones(self) -> None:
        machines = self._group.machine.schedule.timers.values()
        zone = next((zone for each in machines for zone in each.unknown_zones.values()), "")
        problem = Problem(
            Code.TIME_ZONE_UNKNOWN,
            f"timers in the time zone {zone} wait, because the leader's host does not "
            "know that zone. Install or update the package tzdata, and restart this member",
            [zone],
        )
        self._group.reported.report("time zones", problem if zone else "")

    def _sleep_s(self) -> float | None:
        timer_ms = self.next_timer_ms()
        expiry_ms = self._group.adapter.next_due_ms() if self.propose_expiry else None
        times = [each for each in (timer_ms, expiry_ms) if each is not None]
        if not times:
            return None
        left_s = (min(times) - self._clock.now_ms()) / 1000 * (1 - SLEW)
        return min(max(left_s, PAUSE_S / 2), SLEEP_MAX_S)


async def propose_due_commands(node: Node, interval_s: float = INTERVAL_S) -> None:
    """Let ``node`` also propose the expiries of its machines while it leads, until it halts.

    ``interval_s`` is the time between two checks on a bare node whose machine is a plain one.
    """
    node.timers.propose_expiry = partial(node.propose, leader_timeout_s=0)
    node.group.machine.due_changed.set()
    try:
        while not (node.timers.has_task or node.is_halted()):
            await asyncio.sleep(interval_s)
            with contextlib.suppress(ConsensusError):  # it is still due in the next round
                if node.status().engine.role is Role.LEADER:
                    await node.timers.propose_due()
        await node.wait_halted()
    finally:
        node.timers.propose_expiry = None
