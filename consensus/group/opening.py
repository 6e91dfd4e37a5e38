"""Matches a program's machines with the record of a data directory, in either layout."""

from __future__ import annotations

from consensus.machines.adapter import adapter_of
from consensus.machines.frames import FORMAT
from consensus.machines.machine_record import MachineRecord
from consensus.machines.machine_set import MachineSet, check_recorded_machines
from consensus.machines.router import Router
from consensus.statemachine import MachineIdentity, StateMachine


def open_router(machine: StateMachine, record: MachineRecord, skipped: frozenset[str]) -> Router:
    """Return the router for a set or a single machine.

    Raises:
        StorageError: the data belong to other machines.
    """
    adapter = adapter_of(machine)
    if isinstance(machine, MachineSet):
        router = machine.router
        router.unnamed = record.unnamed
        if record.machine and not record.is_set:
            adapters = router.adapters.items()
            names = [name for name, each in adapters if record.machine in each.identity().names]
            if not names:
                record.check(next((each for _, each in adapters), adapter).identity())
            router.unnamed = names[0]
            router.former_name = router.adapters[names[0]].default_name
        elif router.unnamed in router.adapters:
            router.former_name = router.adapters[router.unnamed].default_name
    else:
        router, identity = Router(single=True), adapter.identity()
        router.unnamed = router.former_name = adapter.default_name
        if record.is_set:
            names = [k for k, each in record.commands.items() if identity.names.intersection(each)]
            router.unnamed = next((name for name in names if name not in skipped), router.unnamed)
        else:
            record.check(identity)
        router.adapters[router.unnamed] = adapter
    router.skipped, router.had_names = skipped, record.is_set
    if record.is_set:
        check_recorded_machines(router, record.commands)
    return router


def write_record(router: Router, record: MachineRecord) -> None:
    """Record the machines of ``open_router``. The record of a set remains one."""
    if router.single and not record.is_set:
        record.write(router.adapters[router.unnamed].identity())
    else:
        classes = {name: [each.identity().name] for name, each in router.adapters.items()}
        record.write(MachineIdentity(FORMAT, commands=classes), router.unnamed)
