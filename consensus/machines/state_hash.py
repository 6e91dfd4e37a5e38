"""``StateMachine.state_hash`` in steps."""

from __future__ import annotations

from consensus.machines.adapter import Adapter
from consensus.machines.machine_set import MachineSet
from consensus.statemachine import Steps, digest_steps


def state_hash_steps(adapter: Adapter) -> Steps[bytes]:
    """Return the result of ``state_hash``. A method that the machine defines runs in one step."""
    is_set = type(adapter.machine).state_hash is MachineSet.state_hash
    adapters = adapter.machine.router.adapters.values() if is_set else [adapter]
    if any(each.own.state_hash for each in adapters):
        return adapter.state_hash()
    return (yield from digest_steps(adapter.hashed_snapshot()))
