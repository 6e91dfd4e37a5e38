"""More calls than the group can apply."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Final

import attrs

from chaos.cluster.slow_commands import cost_file
from chaos.nemesis.injectors.base import Injector
from chaos.workloads.bursts import BurstCallers

PAUSE_S: Final = 0.01
BACKLOG_MS: Final = 1000
"""A burst has an effect if its waiting and failed calls would take this long to apply."""


@attrs.define(eq=False)
class Burst(Injector):
    """load.burst: spreads its calls evenly over its duration, whatever the members answer.

    It ends one request timeout after its last call, even if calls still wait. The availability
    check that follows thus measures how long the members work on what they have logged.
    """

    callers: BurstCallers = attrs.field(init=False)
    """The nemesis sets it."""
    _evidence: str = ""

    @property
    def _cost_file(self) -> Path:
        return cost_file(self.cluster.costs_directory, self.option("apply_ms", int), self)

    async def start(self) -> None:
        self._cost_file.touch()
        self.start_loop(self._call())

    async def _call(self) -> None:
        calls, cost_ms = self.option("calls", int), self.option("apply_ms", int)
        began_s, failures, begun = time.monotonic(), self.callers.failures, 0
        is_running = True
        while is_running and begun < calls:
            share = (time.monotonic() - began_s + PAUSE_S) / max(self.fault.for_s, PAUSE_S)
            while begun < min(share, 1) * calls:
                self.callers.begin_step(self.rng.choice(self.targets), self.rng)
                begun += 1
            is_running = await self.sleep(PAUSE_S)
        waiting, failed = self.callers.waiting, self.callers.failures - failures
        if (waiting + failed) * cost_ms >= BACKLOG_MS:
            self._evidence = f"after {begun} calls, {waiting} wait and {failed} have failed"

    async def evidence(self) -> str:
        return self._evidence

    @property
    def why_no_effect(self) -> str:
        return "the members answered the calls as fast as they were made"

    async def stop(self) -> None:
        await super().end_loop()
        await self.callers.wait_one_timeout()
        await self.end_loop()

    async def end_loop(self) -> None:
        """Make commands fast again, even after an error."""
        self._cost_file.unlink(missing_ok=True)
        await super().end_loop()
