"""Several state machines in one log."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator
from typing import Any

import attrs

from consensus.errors import ConfigError
from consensus.machines.adapter import adapter_of, require_machine
from consensus.machines.router import Router
from consensus.machines.signatures.encoding import prefix_of
from consensus.machines.wrapped import follow_wrapper, reject_wrapped
from consensus.statemachine import (
    MachineIdentity,
    NodeContext,
    StateMachine,
    StateSnapshot,
    Step,
    run_steps,
)
from consensus.types import Entry, Position


class MachineSet(StateMachine):
    """Several state machines that share one group, port and data directory.

    A ``Replica`` creates its own set. To run several state machines with
    ``raftyard serve shop:machines``, define the set in ``shop.py``::

        machines = MachineSet(visits=Counter(), jobs=Queue())

    Call them with ``raftyard call visits.add amount=1`` or ``proxy(client, Counter, "visits")``.

    Args:
        machines: the machines by name.
    """

    def __init__(self, /, **machines: StateMachine) -> None:
        self.machines: dict[str, StateMachine] = {}
        self.router = Router()
        for name, machine in machines.items():
            self.add(name, machine)

    def add(self, name: str, machine: StateMachine) -> None:
        """Add a state machine. Call this method before the member starts.

        Raises:
            ConfigError: the name is in use or not an identifier, or ``machine`` is a plain state
                machine that contains a ``MethodMachine``.
            TypeError: ``machine`` is not an instance of a state machine.
        """
        require_machine(machine)
        reject_wrapped(machine)
        if not name.isidentifier():
            raise ConfigError(f"name={name!r}: use letters, digits and underscores")
        if name in self.machines:
            raise ConfigError(f"there is a machine named {name!r} already: pass another name=")
        if any(machine is other for other in self.machines.values()):
            raise ConfigError(f"{name!r} is an object that is replicated already: create another")
        self.machines[name] = machine
        self.router.adapters[name] = adapter_of(machine)

    def prepare_command(self, command: bytes) -> bytes:
        return self.router.prepare_command(command)

    def apply(self, entry: Entry) -> Any:
        self._follow_wrapper()
        name, command = self.router.route_logged(entry.command)
        return run_steps(self.router.apply_steps(name, [entry._replace(command=command)]))[0]

    def query(self, request: bytes) -> Any:
        name, request = self.router.route_request(request)
        return self.router.adapters[name].query(request)

    def snapshot(self) -> StateSnapshot:
        return self.router.snapshot()

    def restore(self, data: bytes) -> None:
        run_steps(self.restore_steps([data], Position()))

    def restore_steps(self, chunks: Iterable[bytes], position: Position) -> Iterator[Step]:
        self._follow_wrapper()
        replace_states = yield from self.router.prepare_restore(chunks, position)
        replace_states()

    def state_hash(self) -> bytes:
        adapters = self.router.adapters
        if not any(each.own.state_hash for each in adapters.values()):
            return super().state_hash()
        hashes = [adapters[name].state_hash() for name in sorted(adapters)]
        return hashlib.sha256(b"".join(hashes)).digest()

    def close(self) -> None:
        self.router.close()

    def _follow_wrapper(self) -> None:
        for adapter in self.router.with_methods.values():
            follow_wrapper(adapter)

    def _raftyard_identity(self) -> MachineIdentity:
        return self.router.identity()

    def _raftyard_is_durable(self) -> bool:
        return bool(self.router.on_disk)

    def _raftyard_attach(self, context: NodeContext) -> None:
        self.router.skipped = context.skipped_calls
        self.router.check_recorded(context.recorded_commands)
        for adapter in self.router.adapters.values():
            adapter.attach(attrs.evolve(context, recorded_commands={}))

    def _raftyard_due_commands(self, now_ms: int) -> Iterator[bytes]:
        for name, adapter in self.router.adapters.items():
            yield from (prefix_of(name) + each for each in adapter.due_commands(now_ms))

    def _raftyard_next_due_ms(self) -> int | None:
        times = [adapter.next_due_ms() for adapter in self.router.adapters.values()]
        return min((each for each in times if each is not None), default=None)
