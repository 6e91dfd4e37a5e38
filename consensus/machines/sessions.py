"""Recognizes the data of a ``SessionMachine``, which only ``statemachines.legacy`` may read."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Final

from consensus.errors import StorageError
from consensus.machines.state.machine_record import MachineRecord

_IN_SESSIONS: Final = re.compile(r"(\w+)\((.+)\)")
"""How a directory names a ``SessionMachine``, or a subclass, and the class inside it."""


def split_sessions(stored: str) -> tuple[str, str]:
    """Return the ``SessionMachine`` in a recorded class name, or "", and the class inside it."""
    match = _IN_SESSIONS.fullmatch(stored)
    return (match[1], match[2]) if match else ("", stored)


def reject_sessions(
    record: MachineRecord, own: Collection[str], removed: Collection[str] = ()
) -> None:
    """Raise ``StorageError`` if a recorded class has sessions, and is none of the ``own`` classes.

    ``own`` must not have former names. With ``renamed_from``, the inner class would refuse every
    logged command as malformed, and the member would serve an empty state. ``removed`` names the
    machines of a set whose state the program discards.
    """
    stored = [record.machine]
    if record.is_set:
        stored = [classes[-1] for name, classes in record.commands.items() if name not in removed]
    for name in stored:
        if split_sessions(name)[0] and name not in own:
            raise StorageError(
                f"the stored data belong to {name}, and Raftyard has no sessions any more. Stop "
                "all members, convert the data with statemachines.legacy.remove_sessions(machine, "
                "source, backup), and restore that backup into new data directories"
            )
