"""Lets a program without a machine on disk continue after a program with such a machine.

That program has saved the state of Begin only as a checkpoint. The member starts from the
checkpoint until it has a snapshot, and writes no checkpoints itself.
"""

from __future__ import annotations

from pathlib import Path

from consensus.deployment.switch.entries import peek_section
from consensus.member.durable import CHECKPOINT_FILE, Checkpoint, read_checkpoint, remove_checkpoint
from consensus.member.machine import GroupMachine
from consensus.statemachine import run_steps
from consensus.storage.files import RealFileSystem
from consensus.storage.kept_copies import set_file_aside
from consensus.storage.snapshots import SnapshotStore
from consensus.types import Position


def former_checkpoint(directory: Path, own_label: str) -> Checkpoint | None:
    """Return the checkpoint in a data directory, if a program with another label has written it."""
    checkpoint = read_checkpoint(directory)
    if checkpoint is None:
        return None
    state, _ = peek_section(checkpoint.chunks)
    return None if state.label == own_label else checkpoint


class FormerCheckpointMachine(GroupMachine):
    """The machines in memory of a member whose data directory has a checkpoint."""

    _directory = Path()
    _position = Position()
    """The position of the checkpoint from which the member has started, while that file exists."""
    is_starting = True

    def start_from(self, directory: Path, checkpoint: Checkpoint) -> None:
        """Load the checkpoint, unless a snapshot has replaced it."""
        self._directory = directory
        self._position = checkpoint.position
        self.remove_if_replaced()
        if self._position.index:
            run_steps(self.restore_steps(checkpoint.chunks, checkpoint.position))

    def position(self) -> Position:
        # An engine writes no snapshots of a machine that has a position.
        return self._position if self.is_starting else Position()

    def remove_if_replaced(self) -> None:
        """Remove an obsolete checkpoint, which a later program with a store would prefer."""
        if self._position.index:
            snapshots = SnapshotStore(RealFileSystem(self._directory / "snap")).readable()
            if any(meta.command_index >= self._position.index for meta in snapshots):
                remove_checkpoint(self._directory / CHECKPOINT_FILE)
                self._position = Position()

    def discard(self) -> None:
        if self._position.index:
            set_file_aside(self._directory / CHECKPOINT_FILE)
            self._position = Position()
        super().discard()
