"""The undo of atomic commands before ``UNDO_LIKE_SNAPSHOT``, which can alter objects."""

from __future__ import annotations

from typing import Any

from consensus.codec.state.copying import Copier
from consensus.machines.state.attributes import (
    StateCopy,
    changed_class_attributes,
    copy_if_possible,
    keeper_for,
    own_attributes,
    places_of,
)


def deepcopy_state(machine: Any) -> StateCopy:
    """Return the copy that undoes a command.

    Ordinary objects go through ``copy.deepcopy``. Objects such as locks are not copied.
    """
    kind, copier = type(machine), Copier(copy_if_possible)
    copier.copies[id(machine)] = machine
    in_class = {name: getattr(kind, name) for name in changed_class_attributes(machine)}
    # Unsupported objects in class attributes are kept, or the attributes would count as changed.
    inherited = {name: getattr(machine, name) for name in places_of(kind).copied}
    keeper = keeper_for(copier)
    attributes = keeper.copy(inherited) | copier.copy(own_attributes(machine))
    return StateCopy(attributes, keeper.copy(in_class))
