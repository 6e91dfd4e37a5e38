"""Workloads on state machines of ``statemachines``: a counter and a queue."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, cast

from chaos.checkers.assumptions import LoadFloor
from chaos.checkers.durability import check_convergence
from chaos.checkers.exactlyonce import check_exactly_once
from chaos.checkers.queues import check_queue
from chaos.history.format import Operation, Outcome
from chaos.workloads.base import FINAL_TIMEOUT_S, Check, WorkloadOptions
from chaos.workloads.machine import MachineProcess, MachineWorkload
from consensus import ConsensusError, Node
from consensus.client import Client
from consensus.methods import encode_call
from statemachines import Counter, Session, SessionMachine

POPS_MAX: Final = 100_000
"""Maximum number of pops that empty the queue; a run pushes fewer items."""


def session_counter() -> SessionMachine:
    """Return the machine of the counter workload, for ``raftyard serve``."""
    return SessionMachine(Counter())


class CounterWorkload(MachineWorkload):
    """Additions of 1 in sessions, repeated at any member until they are answered.

    A session applies a repeated command only once, which the counter shows.
    """

    name = "counter"
    machine = "chaos.workloads.served:session_counter"
    defaults = WorkloadOptions(rate=150.0, timeout_s=4.0)
    floor = LoadFloor(ok_per_s=1.0, reads=3)

    @classmethod
    def checks(cls) -> Sequence[Check]:
        return (check_exactly_once, check_convergence)

    def connect(self, address: str, timeout_s: float) -> Client:
        return self.connect_all(address)

    async def step(self, process: MachineProcess) -> None:
        if process.rng.random() < 0.15:
            await self.final_read(process)
            return
        session: Session | None = process.memory.get("session")
        if session is None:
            # A session needs only a node's ``propose`` and ``query``, which the client has, too.
            session = Session(cast(Node, process.client))
            try:
                await session.open(process.timeout_s)
            except ConsensusError:
                process.failed = True
                return
            process.memory["session"] = session

        async def send(operation: Operation) -> None:
            applied = await session.propose(encode_call("add", {"amount": 1}), process.timeout_s)
            operation.output = applied.result

        operation = await process.attempt("add", "", send)
        if operation.outcome is not Outcome.OK:
            process.memory.pop("session", None)

    async def final_read(self, process: MachineProcess) -> None:
        async def send(operation: Operation) -> None:
            operation.output = await process.client.query(
                encode_call("read", {}), timeout_s=process.timeout_s
            )

        await process.attempt("read", "", send)


class QueueWorkload(MachineWorkload):
    """Pushes of unique items, and pops; at the end the queue is emptied."""

    name = "queue"
    machine = "statemachines:Queue"
    defaults = WorkloadOptions(rate=200.0)
    floor = LoadFloor(ok_per_s=1.0, reads=0)

    @classmethod
    def checks(cls) -> Sequence[Check]:
        return (check_queue, check_convergence)

    async def step(self, process: MachineProcess) -> None:
        if process.rng.random() < 0.5:
            item = process.unique()
            await self._run(process, "push", item, item=item)
        else:
            await self._run(process, "pop")

    async def final_read(self, process: MachineProcess) -> None:
        process.timeout_s = FINAL_TIMEOUT_S
        for _ in range(POPS_MAX):
            operation = await self._run(process, "pop")
            if operation.outcome is Outcome.OK and operation.output is None:
                return

    async def _run(
        self, process: MachineProcess, method: str, input: Any = None, **arguments: Any
    ) -> Operation:
        async def send(operation: Operation) -> None:
            command = encode_call(method, arguments)
            applied = await process.client.propose(command, process.timeout_s)
            operation.output = applied.result

        return await process.attempt(method, "", send, input=input)
