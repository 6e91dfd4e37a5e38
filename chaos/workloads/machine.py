"""The base class of workloads on state machines, through the members' client ports.

The ``input`` of an operation is ``{"method": ..., "args": {...}}``, its ``output`` the result. Its
name ``f`` is the method of a command, or ``read`` for a query.
"""

from __future__ import annotations

import asyncio
import json
import time
from typing import Any, Final

from chaos.checkers.assumptions import LoadFloor
from chaos.checkers.statediff import differing_parts
from chaos.cluster.rpc import CallFailed
from chaos.cluster.targets.base import Api
from chaos.cluster.targets.machine import machine_hash, machine_problems, machine_snapshot
from chaos.history.format import MemberState, Operation, Outcome
from chaos.workloads.base import Process, Workload
from consensus import CommandFailed, ConsensusError, OutcomeUnknown
from consensus.client import Client
from consensus.methods import encode_call
from consensus.remote.wire import UnsupportedResult

HASH_TIMEOUT_S: Final = 20.0
"""How long the members may take to reach the same applied index after the run."""

HASH_CALL_S: Final = 5.0
POLL_S: Final = 0.05

MachineProcess = Process[Client]
"""A ``Process`` of a ``MachineWorkload``. Its ``client`` is a ``consensus.client.Client``."""


class MachineWorkload(Workload[Client]):
    """The base class of workloads on a state machine."""

    api = Api.MACHINE
    floor = LoadFloor(ok_per_s=1.0, reads=1)

    def connect(self, address: str, timeout_s: float) -> Client:
        return Client([address])

    def connect_all(self, first: str) -> Client:
        """Return a client that begins at one address, and also uses the other members."""
        return Client([first, *(one for one in self.setting.addresses.values() if one != first)])

    async def disconnect(self, client: Client) -> None:
        await client.close()

    def outcome_of(self, error: Exception) -> Outcome | None:
        if isinstance(error, OutcomeUnknown):
            return Outcome.UNKNOWN
        return Outcome.FAIL if isinstance(error, ConsensusError) else None

    async def propose(
        self, process: MachineProcess, method: str, key: str = "", **arguments: Any
    ) -> Operation:
        """Run and record a command.

        Args:
            key: that the command uses, for models with ``per_key``.
        """

        async def send(operation: Operation) -> None:
            command = encode_call(method, arguments)
            try:
                applied = await process.client.propose(command, process.timeout_s)
            except UnsupportedResult as error:
                operation.output = {"text": error.text}
            except CommandFailed as error:  # the command was applied, and raised an error
                operation.output = {"failed": {"error": error.error, "message": error.message}}
            else:
                operation.output, operation.revision = _as_json(applied.result), applied.index

        call = {"method": method, "args": arguments}
        return await process.attempt(method, key, send, input=call)

    async def query(
        self, process: MachineProcess, method: str, key: str = "", **arguments: Any
    ) -> Operation:
        """Run and record a linearizable query; see ``propose``."""

        async def send(operation: Operation) -> None:
            request = encode_call(method, arguments)
            try:
                result = await process.client.query(request, timeout_s=process.timeout_s)
            except UnsupportedResult as error:
                result = {"text": error.text}
            operation.output = _as_json(result)

        call = {"method": method, "args": arguments}
        return await process.attempt("read", key, send, input=call)

    async def collect(self) -> None:
        """Record the hash of every member, at the same applied index if they reach one."""
        direct = self.setting.direct
        deadline = time.monotonic() + HASH_TIMEOUT_S
        while True:
            found: dict[str, tuple[int, str]] = {}
            for member, address in direct.items():
                try:
                    found[member] = await machine_hash(address, HASH_CALL_S)
                except CallFailed:
                    continue
            same_index = len({index for index, _ in found.values()}) == 1
            if (same_index and len(found) == len(direct)) or time.monotonic() > deadline:
                break
            await asyncio.sleep(POLL_S)
        snapshots = {}
        if same_index and len(set(found.values())) > 1:
            for member, (index, _) in found.items():
                snapshot = await machine_snapshot(direct[member], index, HASH_CALL_S)
                if snapshot is not None:
                    snapshots[member] = snapshot
        parts = differing_parts(snapshots)
        for member, (index, digest) in found.items():
            problems = await machine_problems(direct[member], HASH_CALL_S)
            state = MemberState(member, index, digest, 0, parts.get(member, {}), problems)
            self.setting.recorder.state(state)


def _as_json(result: Any) -> Any:
    """Return a result as the history stores it: as text if it is not JSON."""
    try:
        return json.loads(json.dumps(result))
    except (TypeError, ValueError):
        return {"text": repr(result)}
