"""Proposes the commands whose time has come: timers, and the expiries of ready-made machines.

Only the leader proposes them, and it keeps no state of its own: what is due follows from the
applied state. A proposal can be lost or repeated, because an entry runs only what is still due.
Like a caller's command, a timer waits for the scripts and migrations that can be applied.

After a switch, the calls that it has held back come before the timers. Otherwise a lease would
expire although its heartbeat was sent in time. For the same reason, a timer does not overtake a
command that has been waiting for this member's window since before the timer was due.

Timers are logged one window at a time, so callers' commands alternate with them.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections.abc import Awaitable, Callable
from typing import Final

from consensus.errors import ConsensusError, OutcomeUnknown, ProposalDropped
from consensus.machines.adapter import Adapter
from consensus.node.parts import NodeParts
from consensus.node.window import START
from consensus.problems import Code, advised
from consensus.runtime.clock import SLEW
from consensus.services.checks.problems import Problems
from consensus.services.gate import Gate, SetupCommands
from consensus.services.service import AppliedState
from consensus.services.time.schedule import Schedule, encode_command

SLEEP_MAX_S: Final = 1.0
"""The clock is read this often while something is pending, because the host may be suspended."""
PAUSE_S: Final = 0.01
"""Shortest time between two searches after commands have changed timers or expiries."""
RETRY_S: Final = 0.05
TIMEOUT_S: Final = 7.0
BATCH_TIMERS: Final = 256
BATCH_GROWTH: Final = 4
"""Cheap commands may have opened the window, so the batches of timers start small as well."""
AFTER_SWITCH_S: Final = 3.0
"""The time in which clients find a restarted member, and repeat their calls."""


class TimerRunner:
    """Sleeps until the first timer or expiry is due, while its member leads.

    Args:
        adapter: the user's machine, which knows its expiries.
        logged_name: returns the name by which all members know a machine.
    """

    def __init__(
        self,
        parts: NodeParts,
        adapter: Adapter,
        schedule: Schedule,
        admission: SetupCommands,
        gate: Gate,
        *,
        applied: Callable[[], AppliedState],
        reported: Problems,
        logged_name: Callable[[str], str],
        check_trusted: Callable[[], None],
    ) -> None:
        self._check_trusted = check_trusted
        self._parts = parts
        self._adapter = adapter
        self._schedule = schedule
        self._admission = admission
        self._gate = gate
        self._applied = applied
        self._reported = reported
        self._logged_name = logged_name
        self._clock = parts.clock
        self.propose_expiry: Callable[[bytes], Awaitable[object]] | None = None
        """Set by ``Node``, because an expiry is checked and admitted like a caller's command."""
        self._was_switching = False
        self._held_until_s = 0.0
        self._last_batch = 0
        gate.listeners.append(self._note_switch)

    def _note_switch(self) -> None:
        """Note the end of a switch. Followers do so too, because the leader can change."""
        if self._gate.is_switching:
            self._was_switching = True
        elif self._was_switching and self._gate.is_settled:
            self._was_switching = False
            if self.next_timer_ms() is not None:
                hold_s = self._parts.engine.scaled_timeout_s(AFTER_SWITCH_S)
                self._held_until_s = time.monotonic() + hold_s

    def next_timer_ms(self) -> int | None:
        """Return the timestamp at which the first timer is due, or None."""
        return self._schedule.next_ms()

    async def propose_due(self) -> bool:
        """Propose the first commands that are due, and wait for them; return whether any was.

        Raises:
            ConsensusError: a proposal has failed, so its command may still be due.
        """
        timeout_s = self._parts.engine.scaled_timeout_s(TIMEOUT_S)
        if not self._gate.is_settled:
            return False
        if self._admission.needs_setup and self.next_timer_ms() is not None:
            await self._admission.wait_for_setup(timeout_s, ProposalDropped)
        proposals = self._parts.proposals
        if self._last_batch and (rest_s := proposals.flow.rest_s()):
            await asyncio.sleep(rest_s)
            if not self._gate.is_settled:
                return False
        self._check_trusted()  # a state that differs may have timers that the group does not have
        now_ms = self._clock.now_ms()
        due_ms = now_ms - math.ceil(proposals.flow.waited_s() * 1000)
        limit = min(
            max(START, BATCH_GROWTH * self._last_batch), proposals.window.size, BATCH_TIMERS
        )
        timers = self._schedule.due_commands(due_ms, limit, self._logged_name)
        self._last_batch = len(timers)
        for outcome in await proposals.propose_all(timers, timeout_s, asyncio.get_running_loop()):
            if isinstance(outcome, OutcomeUnknown) and outcome.committed:
                await self._parts.applier.wait_delivered()  # these timers must not be logged again
            if isinstance(outcome, ConsensusError):
                raise outcome
        if (propose := self.propose_expiry) is None:
            return bool(timers)
        expiries = self._adapter.due_commands(now_ms)
        for command in expiries:
            await propose(command)
        return bool(timers or expiries)

    async def change_failed(self, action: str, command: str, key: str, timeout_s: float) -> int:
        """Log an operator's ``retry`` or ``discard``, and return the number of matching timers.

        Any member can do so, once it is up to date. Nothing is logged for a machine without failed
        timers, so a member of a release that does not keep them never receives such an entry.
        """
        machine, _, method = command.rpartition(".")
        entries = [
            encode_command(action, machine=self._logged_name(name), command=method, key=key)
            for name, timers in self._schedule.timers.items()
            if timers.failed and machine in ("", name)
        ]
        count, loop = 0, asyncio.get_running_loop()
        for outcome in await self._parts.proposals.propose_all(entries, timeout_s, loop):
            if isinstance(outcome, ConsensusError):
                raise outcome
            count += outcome.result
        return count

    async def run(self, leading: asyncio.Event) -> None:
        """Propose what is due while ``leading`` is set, until cancelled."""
        changed = self._applied().due_changed
        while True:
            if not leading.is_set():
                self._reported.report("time zones", "")
                await leading.wait()
            if not self._gate.is_settled:
                await self._gate.wait_changed()
                continue
            if (held_s := self._held_until_s - time.monotonic()) > 0:
                await asyncio.sleep(held_s)
                continue
            changed.clear()
            self._schedule.job_pushed.clear()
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
                    await asyncio.wait_for(self._schedule.job_pushed.wait(), PAUSE_S)

    def _report_unknown_zones(self) -> None:
        machines = self._schedule.timers.values()
        zone = next((zone for each in machines for zone in each.unknown_zones.values()), "")
        problem = advised(
            Code.TIME_ZONE_UNKNOWN,
            f"timers in the time zone {zone} wait, because the leader's host does not "
            "know that zone",
            [zone],
        )
        self._reported.report("time zones", problem if zone else "")

    def _sleep_s(self) -> float | None:
        timer_ms = self.next_timer_ms()
        expiry_ms = self._adapter.next_due_ms() if self.propose_expiry else None
        times = [each for each in (timer_ms, expiry_ms) if each is not None]
        if not times:
            return None
        left_s = (min(times) - self._clock.now_ms()) / 1000 * (1 - SLEW)
        return min(max(left_s, PAUSE_S / 2), SLEEP_MAX_S)
