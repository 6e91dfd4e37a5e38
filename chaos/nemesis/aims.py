"""Times a cell's first isolation and first pause of a leader, so that they meet a program's calls.

A random fault rarely causes these cases, because each needs a call within a fraction of a second:

- A write is applied, but its member gets no answer. The member must send to the others and
  receive nothing, and the write must arrive before the member gives up its leader or its role.
  The fault must outlast the handler's timeout, and a read must precede the key's next write.
- The next attempt of such a write is applied too. The fault must end between two timeouts.
- A replaced leader gets a read. The read must follow newer writes, and precede the news of the
  election.

Each case needs links that stall, which only toxid has. Without it, the faults are only prolonged.
"""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Iterable, Sequence
from typing import Final

import attrs

from chaos.cluster.links import states_of
from chaos.history.format import LOST_ANSWERS
from chaos.nemesis.injectors.base import Injector
from chaos.nemesis.shapes import isolated_flows
from chaos.workloads.error_paths import ErrorPaths

DELIVERY_S: Final = 0.5
"""The time that a member gets to pass on a write, or to answer a read from its own state."""

LAST_ATTEMPT_SHARE: Final = 0.65
"""After this share of the time in which a handler gives up, it is usually in a later attempt."""

LOST_ANSWERS_MAX_S: Final = 7.0
ROUNDS_MAX: Final = 3
SIMILAR_RATIO: Final = 1.25


class Aim:
    """The steps around a fault. This base class leaves the fault as it is planned."""

    async def prepare(self) -> None:
        """Run just before the fault starts."""

    async def hold(self) -> None:
        """Prolong a fault that has an effect."""

    async def release(self) -> None:
        """Run just after the fault has stopped."""

    async def follow_up(self) -> None:
        """Run when the members serve again."""


@attrs.define
class _AimAtCalls(Aim):
    """The injector owns each cut, so its own ``start`` replaces a cut without a gap."""

    injector: Injector
    paths: ErrorPaths
    number: int

    @property
    def _can_stall(self) -> bool:
        cluster = self.injector.cluster
        return cluster.is_toxid and cluster.hosts is None

    async def _stall(self, members: Sequence[str], direction: str) -> None:
        cluster = self.injector.cluster
        others = [member for member in cluster.members if member not in members]
        flows = isolated_flows(members, others, direction)
        await cluster.cut(states_of(flows, "stall"), self.injector)

    async def _heal(self) -> None:
        await self.injector.cluster.heal(self.injector)


@attrs.define
class AimedIsolation(_AimAtCalls):
    """Makes writes time out: some are applied, some are lost, and some get a further attempt."""

    _timed_out: set[str] = attrs.Factory(set)
    """The methods of the writes that were passed on, and whose handlers then had to give up."""

    @property
    def _isolated(self) -> list[str]:
        targets = self.injector.targets
        return min(targets, self.injector.others, key=len) or targets

    async def prepare(self) -> None:
        if self._can_stall and self.injector.others:
            self._timed_out.update(await self._lose_answers(self._isolated, DELIVERY_S))

    async def hold(self) -> None:
        await self.paths.wait_for_reads()
        await self.paths.hold_isolation(self._isolated)

    async def follow_up(self) -> None:
        # A later fault could restart the member, and so repair what its error paths have left.
        await self._check_recovery(self.injector.fault.label)
        timeouts_s = self.paths.timeouts_s.values()
        if self._can_stall:
            for seconds in times_to_lose_answers(timeouts_s):
                await self._repeat(seconds)
            # On a busy host, the isolation may have begun before the first writes were passed on.
            if seconds := time_to_outlast(timeouts_s):
                self._timed_out.update(await self._repeat(seconds))
        if self.paths.has_recovered:
            self._note_omissions()

    async def _repeat(self, seconds: float) -> list[str]:
        """Let one member lose its answers again; return the methods of its writes."""
        # The formerly isolated member is a follower now, so no election delays the attempt.
        writers = self.paths.writers([*self._isolated, *self.injector.cluster.members])
        if not writers or not self.paths.has_recovered:
            return []
        methods = await self._lose_answers(writers[:1], seconds)
        await self._heal()
        await self._check_recovery(f"{writers[0]} had lost its answers")
        return methods

    def _note_omissions(self) -> None:
        note = functools.partial(self.paths.note_untested, self._isolated)
        if missing := sorted(self.paths.writing_methods() - self._timed_out):
            note(f"got no call of {', '.join(missing)} that was applied and then timed out")
        for method, timeout_s in sorted(self.paths.timeouts_s.items()):
            if self._can_stall and LAST_ATTEMPT_SHARE * timeout_s > LOST_ANSWERS_MAX_S:
                note(
                    f"gave up {method} after {timeout_s:.0f} s. No fault ended during a second "
                    f"attempt that begins after more than {LOST_ANSWERS_MAX_S:g} s"
                )

    async def _lose_answers(self, members: Sequence[str], seconds: float) -> list[str]:
        """Send writes to members that receive nothing; return their methods.

        The caller ends or replaces the cut.
        """
        record = self.injector.recorder.fault

        async def start() -> None:
            label = "sends to the other members, but receives nothing from them"
            record(LOST_ANSWERS, "start", members, label, number=self.number)
            await self._stall(members, "in")

        methods = await self.paths.send_writes(members, start)
        evidence = f"it got writes: {', '.join(methods) or 'none'}"
        record(LOST_ANSWERS, "effect", members, evidence, number=self.number)
        await asyncio.sleep(seconds)
        record(LOST_ANSWERS, "end", members, number=self.number)
        self.paths.unread.delivered()
        return methods

    async def _check_recovery(self, fault: str) -> None:
        cluster = self.injector.cluster
        running = [member for member in cluster.members if cluster.processes[member].running]
        await self.paths.wait_for_reads()
        await self.paths.check_recovery(running, fault)


class AimedPause(_AimAtCalls):
    """Lets a replaced leader receive reads before the messages of the other members."""

    async def prepare(self) -> None:
        if self._can_stall:
            await self._stall(self.injector.targets, "both")

    async def hold(self) -> None:
        await self.paths.send_late_reads(self.injector.targets)

    async def release(self) -> None:
        await asyncio.sleep(DELIVERY_S)
        await self._heal()


def times_to_lose_answers(timeouts_s: Iterable[float]) -> list[float]:
    """Return durations that end during a later attempt, for handlers that give up at these times.

    Methods with similar timeouts share a duration.
    """
    chosen: list[float] = []
    for timeout_s in sorted(timeouts_s):
        seconds = min(LAST_ATTEMPT_SHARE * timeout_s, LOST_ANSWERS_MAX_S)
        least_s = SIMILAR_RATIO * chosen[-1] if chosen else DELIVERY_S
        if seconds >= least_s:
            chosen.append(seconds)
    return chosen[:ROUNDS_MAX]


def time_to_outlast(timeouts_s: Iterable[float]) -> float:
    """Return a duration after which the handlers with short timeouts have given up; 0 if none."""
    short = [each for each in timeouts_s if DELIVERY_S <= each <= LOST_ANSWERS_MAX_S]
    return max(short) + DELIVERY_S if short else 0.0
