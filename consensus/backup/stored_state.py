"""The state for a member's backup, also while the member takes no commands.

A member with another label than its group may have lost fields when it loaded its state. Unless it
is blocked, no command has run since that state was stored. So its backup has the stored bytes.

The exception is a member that has repeated the old program's last commands after a crash. If its
commands and classes are unchanged, it has lost no field. Otherwise it has only repeated commands
that an on-disk machine had stored, and the stored bytes are still right for the machines in memory.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterable, Iterator
from itertools import chain
from pathlib import Path
from typing import NamedTuple

import attrs

from consensus.backup.file import BackupInfo, describe_backup
from consensus.backup.history import StoredState, stored_snapshots
from consensus.errors import SnapshotFailed, StateUnavailable
from consensus.machines.router import PROGRAM
from consensus.machines.state.frames import FramedSnapshot, read_sections, used_machines
from consensus.member.durable import Checkpoint, read_checkpoint
from consensus.member.node import Node
from consensus.runtime.concurrency.threads import in_thread
from consensus.statemachine import BytesSnapshot, StateSnapshot, Steps, freeze, releasing
from consensus.types import Position


class BackupSource(NamedTuple):
    """A frozen snapshot, which the caller releases, and the machines on disk that it lacks."""

    info: BackupInfo
    snapshot: StateSnapshot
    missing: tuple[str, ...] = ()


async def backup_source(node: Node) -> BackupSource:
    """Return the state of a member for a backup.

    Raises:
        ReadFailed: the member is paused, or has no state of its group.
        SnapshotFailed: the state cannot be stored, or is being replaced.
    """
    group = node.group
    if group.gate.is_settled or not node.engine.has_state:
        position, snapshot = await node.take_snapshot()
        return BackupSource(_describe(node, position), snapshot)
    group.failures.check_state()
    directory = node.engine.data_directory
    index = group.machine.restored_index
    if group.gate.has_replayed and group.recorder.replayable_labels:
        steps = _replayed_steps(node)
    elif group.gate.is_current or directory is None or not index:
        steps = _present_steps(node)
    else:
        stored = await in_thread(_read_stored, directory, index)
        steps = _stored_steps(node, stored)
    return await group.parts.applier.run_between_batches(steps)


async def copy_source(node: Node) -> BackupSource:
    """Return the state for the copy of a member that differs.

    A blocked member with another program saves no backup, because it lacks the group's latest
    commands. But a snapshot is about to replace what it has stored, so the copy has that.
    """
    gate = node.group.gate
    stored = await earlier_source(node) if gate.is_blocked and not gate.is_current else None
    return stored or await backup_source(node)


async def earlier_source(node: Node) -> BackupSource | None:
    """Return a stored state of a member that is not current; None if the member has none.

    It is no backup: it can lack commands, and its machines can have different indexes.
    """
    directory = node.engine.data_directory
    index = node.group.machine.restored_index
    if directory is None or not index:
        return None
    try:
        stored = await in_thread(_read_stored, directory, index)
    except SnapshotFailed:  # a snapshot of the leader has replaced it
        newest = max((each.position.index for each in stored_snapshots(directory)), default=index)
        stored = await in_thread(_read_stored, directory, newest)
    if isinstance(stored, _SnapshotFile):
        return BackupSource(_describe(node, stored.position), stored)
    return await node.group.parts.applier.run_between_batches(_earlier_steps(node, stored))


def _earlier_steps(node: Node, checkpoint: Checkpoint) -> Steps[BackupSource]:
    """After a crash, a store is ahead of the checkpoint, and the member cannot apply the log."""
    stores = [adapter.position().index for adapter in node.group.router.on_disk.values()]
    position = attrs.evolve(checkpoint.position, index=max([checkpoint.position.index, *stores]))
    snapshot, missing = _with_stores(node, checkpoint, position.index)
    snapshot = yield from freeze(snapshot)
    return BackupSource(_describe(node, position), snapshot, missing)


def _describe(node: Node, position: Position) -> BackupInfo:
    members = {member.id: member.address for member in node.engine.status().members}
    return describe_backup(position, node.engine.data_directory, members)


def _present_steps(node: Node) -> Steps[BackupSource]:
    """Unlike a query, a backup need not wait for the migrations."""
    info = _describe(node, node.group.parts.applier.applied)
    snapshot = yield from freeze(node.group.machine.snapshot())
    return BackupSource(info, snapshot)


def _replayed_steps(node: Node) -> Steps[BackupSource]:
    group = node.group
    if group.gate.is_current:
        return (yield from _present_steps(node))
    if group.gate.is_blocked or not group.gate.has_replayed:
        raise StateUnavailable(group.gate.problem().text)
    info = _describe(node, group.parts.applier.applied)
    return BackupSource(info, (yield from freeze(group.machine._snapshot_without(()))))


def _with_present_services(node: Node, checkpoint: Checkpoint) -> Steps[Checkpoint]:
    """Return a checkpoint with the events, timers and call records that a replay has added."""
    group = node.group
    present = yield from freeze(group.machine._snapshot_without(group.router.adapters))
    with releasing(present):
        sections = _sections_in(present.chunks())
    for name, section in _sections_in(checkpoint.chunks).items():
        if name == PROGRAM or not name.startswith("$"):
            sections[name] = section
    used = {*used_machines(checkpoint.chunks), *group.router.used}
    chunks = list(FramedSnapshot(sections, used).chunks())
    return Checkpoint(group.parts.applier.applied, checkpoint.required, chunks)


def _sections_in(chunks: Iterable[bytes]) -> dict[str, StateSnapshot]:
    return {part.name: BytesSnapshot(b"".join(part.chunks)) for part in read_sections(chunks)}


class _SnapshotFile(StateSnapshot):
    """An open and verified file of the engine. It can be read once."""

    def __init__(self, stored: StoredState) -> None:
        self.position = stored.position
        chunks = stored.chunks()
        # The first chunk opens the file, which the engine may delete afterwards.
        self._chunks: Iterator[bytes] = chain([next(chunks, b"")], chunks)

    def chunks(self) -> Iterator[bytes]:
        return self._chunks

    def release(self) -> None:
        self._chunks = iter(())


def _read_stored(directory: Path, index: int) -> Checkpoint | _SnapshotFile:
    checkpoint = read_checkpoint(directory)
    if checkpoint is not None and checkpoint.position.index == index:
        return checkpoint
    for stored in stored_snapshots(directory):
        if stored.position.index == index:
            return _SnapshotFile(stored)
    raise SnapshotFailed(f"{directory} no longer has the state of index {index}")


def _stored_steps(node: Node, stored: Checkpoint | _SnapshotFile) -> Steps[BackupSource]:
    group = node.group
    if group.gate.is_current:  # it has passed Migrate meanwhile
        return (yield from _present_steps(node))
    if group.gate.is_blocked:
        raise StateUnavailable(group.gate.problem().text)
    if group.gate.has_replayed and isinstance(stored, Checkpoint):
        stored = yield from _with_present_services(node, stored)
    info = _describe(node, stored.position)
    if isinstance(stored, _SnapshotFile):
        return BackupSource(info, stored)
    snapshot, missing = _with_stores(node, stored, stored.position.index)
    snapshot = yield from freeze(snapshot)
    return BackupSource(info, snapshot, missing)


def _with_stores(
    node: Node, checkpoint: Checkpoint, index: int
) -> tuple[StateSnapshot, tuple[str, ...]]:
    """Return a checkpoint with the machines on disk that its program had, and those it lacks."""
    router = node.group.router
    sections = _sections_in(checkpoint.chunks)
    used = used_machines(checkpoint.chunks)
    machines = {*used, *json.loads(b"".join(sections.get(PROGRAM, BytesSnapshot(b"{}")).chunks()))}
    missing = []
    with contextlib.ExitStack() as on_error:
        for name in sorted(machines - sections.keys()):
            adapter = router.on_disk.get(router.current_name(name))
            if adapter is None:
                missing.append(name)
                continue
            if adapter.position().index > index:
                raise StateUnavailable("the member has not applied its log again yet")
            sections[name] = adapter.snapshot()
            on_error.callback(sections[name].release)
        on_error.pop_all()
    return FramedSnapshot(sections, used), tuple(missing)
