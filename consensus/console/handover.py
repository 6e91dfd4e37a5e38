"""Lets all stopped members of ``raftyard dev`` continue from the state of one member.

The members may have stopped at different indexes. If each applied the rest of its log, the new
source would run commands on one member that the former source has run on another.
"""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import Final

from consensus.backup.history import read_history
from consensus.engines.native.startup.bootstrap import LOG_FILES, directory_identity
from consensus.errors import ConsensusError
from consensus.group.checks import replay, reports
from consensus.group.durable import read_checkpoint
from consensus.storage.directory import DataDirectory, stored_group, stored_identity

_REASON: Final = "The source has changed, and another member has the newest state."


def has_state(directory: Path) -> bool:
    """Return whether a member has data, and does not wait for the state of another member."""
    identity = stored_identity(directory)
    return identity is not None and not identity.rebuild_reason


def advancement(directory: Path) -> tuple[int, int]:
    """Return the index of a member's saved state and the end of its log, for comparisons."""
    with contextlib.suppress(ConsensusError):
        if has_state(directory):
            history = read_history(directory)
            indexes = [snapshot.position.index for snapshot in history.snapshots]
            if checkpoint := read_checkpoint(directory):
                indexes.append(checkpoint.position.index)
            return max(indexes, default=0), history.last_index
    return -1, -1


def discard_state(directory: Path) -> None:
    """Let a member take the leader's state at its next start. It keeps its log and its vote."""
    group = stored_group(directory)
    stored = stored_identity(directory)
    if group is not None and stored is not None:
        identity = directory_identity(group.cluster, stored.member)
        with contextlib.closing(DataDirectory(directory, identity, data=LOG_FILES)) as data:
            data.set_rebuild_reason(_REASON)


def allow_replay(directory: Path) -> None:
    """Remove the files by which a member reports that new code has applied its log."""
    for file in (reports.FILE, replay.FILE):
        (directory / file.name).unlink(missing_ok=True)
