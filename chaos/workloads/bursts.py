"""The callers of bursts, who do not wait for each other's answers.

They run the workload's own steps, so the workload's checkers see their calls too.
"""

from __future__ import annotations

import asyncio
from random import Random
from typing import Any

from chaos.history.format import Outcome
from chaos.workloads.base import Process, Workload, workload_errors
from consensus.runtime.concurrency.tasks import cancel_and_wait


class BurstCallers:
    """Runs any number of steps of a workload at the same time, with one client for each member."""

    def __init__(self, workload: Workload[Any]) -> None:
        self._workload = workload
        self._timeout_s = max(workload.options.timeout_s, workload._burst_timeout_s)
        self._clients: dict[str, Any] = {}
        self._idle: list[Process[Any]] = []
        self._steps: set[asyncio.Task[None]] = set()
        """The steps that are running, or have raised an error."""

    @property
    def waiting(self) -> int:
        """The number of steps that have not ended."""
        return len(self._steps)

    @property
    def failures(self) -> int:
        """The number of operations of the whole run that did not succeed."""
        outcomes = self._workload.setting.recorder.outcomes
        return outcomes[Outcome.FAIL] + outcomes[Outcome.UNKNOWN]

    def begin_step(self, member: str, rng: Random) -> None:
        """Begin a step at a member, in a new process unless an earlier one is idle."""
        if self._idle:
            process = self._idle.pop()
        else:
            slot = rng.randrange(self._workload.options.clients)
            process = Process(self._workload, slot, Random(rng.random()), member, self._timeout_s)
            process._clients = self._clients
        process.member = member
        self._steps.add(asyncio.create_task(self._run_step(process)))

    async def wait_one_timeout(self) -> None:
        """Wait for the running steps, but no longer than the timeout of one request."""
        if self._steps:
            await asyncio.wait(self._steps, timeout=self._timeout_s)

    async def finish(self) -> None:
        """Wait for all steps, and raise ``WorkloadFailed`` if one has raised an error."""
        with workload_errors():
            await asyncio.gather(*self._steps)

    async def close(self) -> None:
        await cancel_and_wait(*self._steps)
        while self._clients:
            await self._workload.disconnect(self._clients.popitem()[1])

    async def _run_step(self, process: Process[Any]) -> None:
        await self._workload.step(process)
        self._idle.append(process)
        self._steps.discard(asyncio.current_task())
