"""Keeps a deleted attribute deleted when a node loads a snapshot.

A snapshot cannot simply replace all attributes: one that the constructor of a newer program adds
is missing from older snapshots, and must stay. So the names of deleted attributes are part of the
state. They are an ordinary attribute, which releases before 0.13 load and store without using it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

_DELETED: Final = "_raftyard_deleted"


class RecordsDeletions:
    """A replicated object."""

    def __delattr__(self, name: str) -> None:
        super().__delattr__(name)
        vars(self).setdefault(_DELETED, set()).add(name)


def load_attributes(target: object, state: Mapping[str, Any], local: set[str]) -> None:
    """Set the attributes of a snapshot, and remove the deleted ones unless they are ``local``."""
    attributes = vars(target)
    attributes.update(state)
    for name in set(state.get(_DELETED, ())) - state.keys() - local:
        attributes.pop(name, None)
