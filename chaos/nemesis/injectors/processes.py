"""Processes that are killed, paused, slowed down or restarted."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

import attrs

from chaos.cluster.cluster import ClusterFailed
from chaos.nemesis.injectors.base import Injector
from consensus.runtime import failpoints

SERVING_TIMEOUT_S: Final = 15.0
"""A rolling restart continues after this time, even if the last member does not serve."""

STARVED_SLICES: Final = 3
"""Time slices after which starving counts as effective."""


class RestartAtEnd(Injector):
    """The base class of faults after which the targets are restarted."""

    async def stop(self) -> None:
        await self.end_loop()
        await self.cluster.restart(self.targets, self)


class Kill(RestartAtEnd):
    async def start(self) -> None:
        await self.cluster.kill(self.targets, self)

    async def evidence(self) -> str:
        for target in self.targets:
            code = self.cluster.processes[target].exit_code
            if code is not None and not await self.cluster.serves(target):
                return f"{target} did not serve {self.cluster.probe_name}, exit code {code}"
        return ""


class Pause(Injector):
    async def start(self) -> None:
        await self.cluster.pause(self.targets, self)

    async def evidence(self) -> str:
        return await self.not_serving(self.targets)

    async def stop(self) -> None:
        await self.end_loop()
        await self.cluster.resume(self.targets, self)


@attrs.define(eq=False)
class Starve(Pause):
    _slices: int = 0

    async def start(self) -> None:
        self.start_loop(self._starve())

    async def _starve(self) -> None:
        run_s, stop_s = self.option("run_ms", int) / 1000, self.option("stop_ms", int) / 1000
        running = True
        while running:
            await self.cluster.pause(self.targets, self)
            self._slices += any(self.cluster.processes[one].paused for one in self.targets)
            await self.sleep(stop_s)
            await self.cluster.resume(self.targets, self)
            running = await self.sleep(run_s)

    async def evidence(self) -> str:
        if self._slices < STARVED_SLICES:
            return ""
        return f"{self.targets[0]} was paused and resumed {self._slices} times"


@attrs.define(eq=False)
class RestartLoop(RestartAtEnd):
    _kills: int = 0

    async def start(self) -> None:
        self.start_loop(self._repeat())

    async def _repeat(self) -> None:
        running = True
        while running:
            await self.cluster.kill(self.targets, self)
            self._kills += 1
            await self.cluster.restart(self.targets, self)
            running = await self.sleep(self.option("every_s", float))

    async def evidence(self) -> str:
        if self._kills < 2:
            return ""
        starts = self.cluster.processes[self.targets[0]].starts
        return f"{self.targets[0]} was killed {self._kills} times and has started {starts} times"


@attrs.define(eq=False)
class RollingRestart(RestartAtEnd):
    """proc.rolling_restart; it lasts until all targets were restarted."""

    _restarted: list[str] = attrs.field(factory=list)

    async def start(self) -> None:
        self.start_loop(self._restart_all())

    async def _restart_all(self) -> None:
        for member in self.targets:
            if self.option("graceful", bool):
                await self.cluster.end(member)
            await self.cluster.kill([member], self)
            await self.cluster.restart([member], self)
            self._restarted.append(member)
            with suppress(ClusterFailed):
                await self.cluster.wait_serving(SERVING_TIMEOUT_S, [member])

    async def evidence(self) -> str:
        return f"{', '.join(self._restarted)} ended and started again" if self._restarted else ""


@attrs.define(eq=False)
class Failpoint(Injector):
    _log_line: str = ""
    _log_sizes: dict[str, int] = attrs.field(factory=dict)

    async def start(self) -> None:
        point, action = self.option("point", str), self.option("action", str)
        nth = self.option("nth", int)
        if action == "delay":
            text = f"{point}=delay:{self.option('delay_ms', int)}@{nth}+"
        else:
            text = f"{point}={action}@{nth}"
        self._log_line = f"failpoint {point}: {action}"
        processes = self.cluster.processes
        self._log_sizes = {one: processes[one].log_path.stat().st_size for one in self.targets}
        await self.cluster.kill(self.targets, self)
        await self.cluster.restart(self.targets, self, {failpoints.VARIABLE: text})

    async def evidence(self) -> str:
        """The process logs the failpoint before it triggers."""
        for target in self.targets:
            process = self.cluster.processes[target]
            with process.log_path.open("rb") as log:
                log.seek(self._log_sizes[target])
                if self._log_line.encode() in log.read():
                    code = process.exit_code
                    exit_code = "" if code is None else f", exit code {code}"
                    return f"{target}: {self._log_line}{exit_code}"
        return ""

    async def stop(self) -> None:
        await self.cluster.kill(self.targets, self)
        await self.cluster.restart(self.targets, self)
