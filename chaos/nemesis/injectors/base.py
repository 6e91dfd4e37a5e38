"""The base class of fault injectors."""

from __future__ import annotations

import abc
import asyncio
from collections.abc import Coroutine, Sequence
from contextlib import suppress
from random import Random
from typing import ClassVar, Final

import attrs

from chaos.cluster.cluster import Cluster
from chaos.history.recorder import Recorder
from chaos.nemesis.faults import Value
from chaos.nemesis.plan import PlannedFault

PROBE_TIMEOUT_S: Final = 0.4


@attrs.define(eq=False)
class Injector(abc.ABC):
    """Applies one fault to real processes.

    Faults may overlap, so an injector passes itself to the cluster as the owner of its changes, and
    ``stop`` undoes only these.
    """

    evidence_timeout_s: ClassVar[float] = 10.0
    """How long a fault lasts at most while no effect is observed."""

    cluster: Cluster
    fault: PlannedFault
    targets: list[str]
    rng: Random
    recorder: Recorder
    _loop: asyncio.Task[None] | None = None
    _ending: asyncio.Event = attrs.field(factory=asyncio.Event)

    @abc.abstractmethod
    async def start(self) -> None:
        """Start the fault."""

    @abc.abstractmethod
    async def evidence(self) -> str:
        """Return an observation that shows an effect, "" if there is none yet."""

    async def stop(self) -> None:
        await self.end_loop()

    @property
    def why_no_effect(self) -> str:
        return "no effect was observed"

    @property
    def others(self) -> list[str]:
        """The members that are not targets."""
        return [member for member in self.cluster.members if member not in self.targets]

    def option[T: Value](self, name: str, kind: type[T]) -> T:
        """Return the value of an option, whose type the plan's reader has checked."""
        value = self.fault.options[name]
        assert isinstance(value, kind)
        return value

    async def not_serving(self, members: Sequence[str]) -> str:
        for member in members:
            if not await self.cluster.serves(member, PROBE_TIMEOUT_S):
                return f"{member} did not serve {self.cluster.probe_name}"
        return ""

    def start_loop(self, work: Coroutine[None, None, None]) -> None:
        """Run a loop until ``end_loop``; it must sleep with ``sleep``."""
        self._loop = asyncio.create_task(work)

    async def sleep(self, seconds: float) -> bool:
        """Sleep between two steps of the loop; return False if the loop must end."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._ending.wait()
        return not self._ending.is_set()

    async def end_loop(self) -> None:
        """End the loop after its current step, and raise its error. Safe to call twice.

        Cancelling it could lose a process that is just being started.
        """
        self._ending.set()
        if self._loop is not None:
            await self._loop
