"""Creates instances of a machine that share no stored object with the original."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, cast

from consensus.codec.state.copying import is_constant
from consensus.machines.adapter import Adapter, adapter_of
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.state.attributes import attributes_of, copy_state, set_attributes
from consensus.statemachine import StateMachine


def copy_machine(adapter: Adapter) -> StateMachine | None:
    """Return a new instance with the initial state, unless it could use the original's files."""
    if not isinstance(adapter, MethodAdapter):
        return None
    if adapter.is_durable:
        return _copy_on_disk(adapter)
    create = partial(_create_unshared, adapter.create)
    copy = create()
    # Each restore creates a further instance, for the attributes that the snapshot lacks.
    copied = cast(MethodAdapter, adapter_of(copy))
    copied.create = create
    copied.indexes.is_of_trial = True
    return copy


def _create_unshared(create: Callable[[], Any]) -> StateMachine:
    """All instances get the same arguments, which ``__init__`` may keep as attributes."""
    machine: StateMachine = create()
    set_attributes(machine, copy_state(machine).attributes)
    return machine


def _copy_on_disk(adapter: MethodAdapter) -> StateMachine | None:
    """The attributes are not stored, so the copy needs those that the program has assigned."""
    if not adapter.own.open_storage:
        return None
    copy: StateMachine = adapter.create()
    initial = attributes_of(copy)
    present = attributes_of(adapter.machine)
    if getattr(copy, "_raftyard_hides_store", False):
        set_attributes(copy, initial | present)
        return copy
    # Any object in an attribute may be the open store.
    constants = {name: value for name, value in present.items() if is_constant(type(value))}
    objects = (present.keys() & initial.keys()) - constants.keys()
    if any(initial[name] is present[name] for name in objects):
        return None
    set_attributes(copy, constants | initial)
    return copy
