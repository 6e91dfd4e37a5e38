"""Wrong wall clocks, through the file that ``consensus.runtime.clock`` reads."""

from __future__ import annotations

import struct

import attrs

from chaos.nemesis.injectors.base import Injector
from consensus.runtime.clock import CLOCK_FILE

_OFFSET = struct.Struct("<q")


@attrs.define(eq=False)
class Skew(Injector):
    _before: dict[str, int] = attrs.field(factory=dict)

    async def start(self) -> None:
        self._before = self._count_reads()
        self._set_offset(self.option("by_ms", int))

    async def evidence(self) -> str:
        for target, count in self._count_reads().items():
            if count > self._before[target]:
                error_s = self.option("by_ms", int) / 1000
                reads = count - self._before[target]
                return f"{target} read its clock, which is wrong by {error_s:g} s, {reads} times"
        return ""

    async def stop(self) -> None:
        await self.end_loop()
        self._set_offset(0)

    def _set_offset(self, offset_ms: int) -> None:
        for target in self.targets:
            with self.cluster.clocks[target].open("r+b") as file:
                file.write(_OFFSET.pack(offset_ms))

    def _count_reads(self) -> dict[str, int]:
        clocks = self.cluster.clocks
        return {one: CLOCK_FILE.unpack(clocks[one].read_bytes())[1] for one in self.targets}


class SkewedRestart(Skew):
    async def start(self) -> None:
        await self.cluster.kill(self.targets, self)
        await super().start()
        await self.cluster.restart(self.targets, self)


class Strobe(Skew):
    async def start(self) -> None:
        await super().start()
        self.start_loop(self._strobe())

    async def _strobe(self) -> None:
        wrong = True
        while await self.sleep(self.option("every_ms", int) / 1000):
            wrong = not wrong
            self._set_offset(self.option("by_ms", int) if wrong else 0)
