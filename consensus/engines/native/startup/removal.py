"""``removed.json`` keeps a removed member from starting again.

The member's own log may not have its removal, for example after a forced recovery of another
member. Without the marker, two such members of three would elect a leader while the recovered
member is down, and would acknowledge commands as a second group.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

from consensus.errors import Removed
from consensus.runtime.logs import get_logger
from consensus.storage.json_file import JsonFile
from consensus.types import NodeId

log = get_logger(__name__)

MARKER: Final = JsonFile("removed.json", indent=1)


def removal_reason(node_id: NodeId, member_directory: Path) -> str:
    """Return the error of a removed member."""
    return (
        f"member {node_id} was removed from its group for good; "
        f"{member_directory} is obsolete. To return this machine to the group, "
        "add it as a new member with a new name, and start it with an empty directory"
    )


def mark_removed(directory: Path, reported_by: NodeId) -> None:
    """Write the marker durably. A failure is only logged, because the member stops anyway."""
    try:
        MARKER.write(directory, {"format": 1, "reported_by": reported_by})
    except OSError as error:
        log.error("the removal cannot be stored: do not restart this member", error=str(error))


def check_not_removed(node_id: NodeId, directory: Path, member_directory: Path) -> None:
    """Raise ``Removed`` if the engine's directory has a marker, even a damaged marker."""
    path = directory / MARKER.name
    if os.path.exists(path):
        peer = MARKER.read(directory, lambda stored: str(stored["reported_by"])) or "a member"
        reason = removal_reason(node_id, member_directory)
        raise Removed(f"{reason} (reported by {peer}, recorded in {path})")


def forget_removal(directory: Path) -> None:
    """Delete the marker. Call it only after a forced recovery has become durable."""
    MARKER.remove(directory)
