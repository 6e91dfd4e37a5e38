"""The machine that a node applies if some of the user's machines keep their state on disk.

An on-disk machine stores its own state and position, so it needs no snapshot to restart. But the
group has more state than that: its in-memory machines, deduplication records, timers and events.
Taking a full snapshot for their sake would copy the whole database each time. Instead, they are
saved alone in a *checkpoint*, and the log is kept from the checkpoint on.

After a crash, the parts of the state are therefore at different indexes. The member restores the
checkpoint, and applies the log from there. An on-disk machine that is *ahead* must not run its
commands again, but the rest of the group still needs what they produced. So each transaction also
stores its commands' results, events and timer changes, and the replay reads those instead. Until
the replay has reached every machine's position, the state as a whole has never existed, and the
member takes no snapshot of it.

The invariant is that *no on-disk machine is behind the checkpoint*. The log before a checkpoint may
be deleted, so the commands that such a machine is missing would be gone. A store's latest commits
may not be synced, which means that writing the checkpoint right away would break the invariant in a
power failure. A checkpoint therefore records the index that it *requires* of each machine, and is
written only when all of them have that index on disk. If a machine is behind at startup all the
same, its disk has lost data, and the member reports its state as lost instead of serving it.

The checkpoint's file has one line of JSON, the snapshot, and the SHA-256 of both.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import json
import os
import sys
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future, wait
from pathlib import Path
from typing import Any, BinaryIO, Final, NamedTuple, cast

import attrs

from consensus.errors import DataDamaged, InvalidCommand, StateUnavailable, StorageError
from consensus.machines.durable import durable_adapters
from consensus.machines.outcomes.errors import UncertainFailure
from consensus.machines.outcomes.results import load_result
from consensus.machines.state.frames import (
    FRAME_BYTES,
    FramedSnapshot,
    read_sections,
    used_machines,
)
from consensus.member.checkpoint_rule import CheckpointRule, Work
from consensus.member.machine import GroupMachine
from consensus.runtime.concurrency.threadpool import ThreadPool
from consensus.runtime.logs import get_logger
from consensus.runtime.system.file_errors import read_file
from consensus.runtime.system.files import replace_file
from consensus.runtime.system.shortage import when_available
from consensus.services.deduplication import headers
from consensus.services.discarded import MACHINES_DIRECTORY as MACHINES_DIRECTORY
from consensus.services.discarded import machine_directory, set_aside
from consensus.services.failures.votes import NO_EFFECT
from consensus.statemachine import (
    BytesSnapshot,
    StateSnapshot,
    Step,
    Steps,
    failed_entry,
    freeze,
    releasing,
    run_steps,
)
from consensus.storage.durable import create_private, sync_directory, sync_file
from consensus.storage.kept_copies import set_file_aside
from consensus.types import Entry, Position

log = get_logger(__name__)

CHECKPOINT_FILE: Final = "checkpoint"
CHECKPOINT_FORMAT: Final = 1
_DIGEST_BYTES: Final = 32
_PART_BYTES: Final = 2 * 1024 * 1024


class Checkpoint(NamedTuple):
    position: Position
    required: Mapping[str, int]
    """The index that each durable machine has on disk, at least."""
    chunks: Sequence[bytes]


class _Draft:
    """The next checkpoint, whose beginning may already be in the temporary file.

    A large checkpoint is written in parts while it is serialized. Otherwise the member would need
    memory for a second copy of all deduplication records and events. Drafts share the file, so only
    the newest one may be used. ``flush`` and ``write_checkpoint`` block.
    """

    def __init__(self, directory: Path, position: Position, required: Mapping[str, int]) -> None:
        self.position, self.required = position, required
        self._path = directory / f"{CHECKPOINT_FILE}.tmp"
        self._digest = hashlib.sha256()
        self._has_file = False
        self.unwritten = bytearray()
        header = [CHECKPOINT_FORMAT, attrs.astuple(position), required]
        self.add(json.dumps(header).encode() + b"\n")

    def add(self, chunk: bytes) -> None:
        self.unwritten += chunk
        self._digest.update(chunk)

    def _open(self) -> BinaryIO:
        if self._has_file:
            return when_available(self._path, lambda: self._path.open("r+b"))
        return create_private(self._path)

    def flush(self) -> None:
        """Append what was added. It is synced now, because a later sync may miss its errors."""
        with self._open() as file:
            file.seek(0, os.SEEK_END)
            file.write(self.unwritten)
            file.flush()
            sync_file(file.fileno())
        self._has_file, self.unwritten = True, bytearray()

    def write_checkpoint(self) -> None:
        """Replace the checkpoint durably."""
        self.unwritten += self._digest.digest()
        self.flush()
        replace_file(self._path, self._path.with_name(CHECKPOINT_FILE))
        sync_directory(self._path.parent)


def read_checkpoint(directory: Path) -> Checkpoint | None:
    """Return the checkpoint; None if it is missing or damaged."""
    path = directory / CHECKPOINT_FILE
    if (data := read_file(path)) is None:
        return None
    content = memoryview(data)[:-_DIGEST_BYTES]
    if hashlib.sha256(content).digest() != data[-_DIGEST_BYTES:]:
        log.error("the checkpoint is damaged", path=str(path))
        return None
    start = data.index(b"\n") + 1
    version, position, required, *_ = json.loads(data[:start])
    if version != CHECKPOINT_FORMAT:
        raise StorageError(f"{path} has format {version}, which needs a later release of Raftyard")
    # Readers copy one chunk at a time, and the views share the memory of the file's content.
    chunks = [content[at : at + FRAME_BYTES] for at in range(start, len(content), FRAME_BYTES)]
    return Checkpoint(Position(*position), required, cast("list[bytes]", chunks))


def remove_checkpoint(path: Path) -> None:
    """Delete a checkpoint durably. Its replacement must be on disk."""
    path.unlink(missing_ok=True)
    sync_directory(path.parent)


async def _sections_of(chunks: Iterable[bytes]) -> dict[str, StateSnapshot]:
    sections: dict[str, StateSnapshot] = {}
    for section in read_sections(chunks):
        frames = [await asyncio.sleep(0, frame) for frame in section.chunks]
        sections[section.name] = BytesSnapshot(b"".join(frames))
    return sections


class DurableGroupMachine(GroupMachine):
    """Its ``position`` is the position of the last checkpoint that is on disk."""

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self._durable = set(self._router.on_disk)
        self._stores = durable_adapters(self._router.adapters)
        self._directory = Path()
        self._machine_directories: dict[str, Path] = {}
        self._position = self._applied = Position()
        self._required: dict[str, int] = {}
        """The index of the last command of each durable machine."""
        self._ahead: dict[str, Position] = {}
        """The positions of machines that have applied more than ``applied_index``."""
        self._waiting: _Draft | None = None
        """The next checkpoint. It is written when all machines have its required index on disk."""
        self._writing: Future[None] | None = None
        self._checkpointing = asyncio.Lock()
        self._cpu_times = self._group.parts.applier.scheduler.cpu_times
        self._rule = CheckpointRule(self._applied_work, self._cpu_times)
        self._replacements = 0
        """Counts restores, so that no checkpoint of a replaced state is written."""
        self._command_index = 0
        """The last applied entry that was neither a step of a switch nor dropped by one."""
        self._begun: tuple[object, dict[str, StateSnapshot]] | None = None
        """The ``_revision`` and the sections of the checkpoint of Begin, which a handover sends."""

    def open_storage(self, directory: Path) -> None:
        """Open the machines, and continue from the checkpoint in the data ``directory``."""
        self._directory = directory
        for name in sorted(self._durable):
            own = self._router.former_name if name == self._router.unnamed else name
            own = name if (directory / MACHINES_DIRECTORY / name).is_dir() else own
            path = self._machine_directories[name] = machine_directory(directory, own or name)
            try:
                self._router.adapters[name].open_storage(path)
            except DataDamaged as damage:  # the log or another member has the data
                log.error("discarding the damaged state of a machine", reason=str(damage))
                set_aside(self._router.adapters[name], path, is_open=False)
                self._router.adapters[name].discard()
        stored = self._stored_positions()
        checkpoint = read_checkpoint(directory)
        if checkpoint is not None and self._is_complete(checkpoint):
            run_steps(super().restore_steps(checkpoint.chunks, checkpoint.position))
            used = map(self._router.current_name, used_machines(checkpoint.chunks))
            self._router.used |= self._durable.intersection(used)
            for name in self._router.used & self._router.versions.keys():
                self._router.versions[name].check(self._router.versions[name].active)
            self._position, self._required = checkpoint.position, dict(checkpoint.required)
        elif checkpoint is not None:
            log.error("a machine has lost data that it had on disk", directory=str(directory))
            reason = f"a machine in {directory / MACHINES_DIRECTORY} has lost its data"
            self.lost_state = checkpoint.position.index, reason
        elif (directory / CHECKPOINT_FILE).exists():
            self.lost_state = sys.maxsize, f"{directory / CHECKPOINT_FILE} is damaged"
        self._applied = self._position
        self._ahead = {name: at for name, at in stored.items() if at.index > self._position.index}

    def adopt(self) -> str:
        """Write the first checkpoint for a machine that has used this log without the framework.

        Returns the machine's name, or "" if there is no such machine.
        """
        if len(self._ahead) != 1 or self._position.index:
            return ""
        name, self._position = self._ahead.popitem()
        self._applied = self._position
        self.applied_index = self._required[name] = self._position.index
        self._router.used.add(name)
        draft = _Draft(self._directory, self._position, self._required)
        draft.add(b"".join(self._snapshot_without(self._durable).chunks()))
        draft.write_checkpoint()
        return name

    def position(self) -> Position:
        return self._position

    def visible_index(self) -> int:
        return max([super().visible_index(), *(at.index for at in self._ahead.values())])

    def stored_position(self) -> Position:
        return max(self._ahead.values(), key=lambda at: at.index, default=Position())

    def is_consistent(self) -> bool:
        is_ahead = any(at.index > self.applied_index for at in self._ahead.values())
        return super().is_consistent() and not is_ahead

    def _apply_part(self, entries: Sequence[Entry]) -> Steps[list[Any]]:
        self._check_stored_positions(entries)
        self._command_index = entries[-1].index
        results = yield from super()._apply_part(entries)
        self._advance_to(entries[-1])
        return results

    def _apply_to_gate(self, entry: Entry) -> Any:
        self._check_stored_positions([entry])
        self._advance_to(entry)
        return super()._apply_to_gate(entry)

    def _check_stored_positions(self, entries: Sequence[Entry]) -> None:
        if entries[0].index == 1:  # without a checkpoint, the stored states may be of another log
            while self._ahead:
                self._router.adapters[self._ahead.popitem()[0]].discard()
        for name, at in self._ahead.items():
            offset = at.index - entries[0].index
            if 0 <= offset < len(entries) and at.clock_ms not in (0, entries[offset].clock_ms):
                raise DataDamaged(f"the state of the machine {name} belongs to another log.")

    def _advance_to(self, entry: Entry) -> None:
        self._applied = Position(entry.index, entry.term, entry.clock_ms, self._applied.group_id)

    def _apply_run(self, name: str, entries: Sequence[Entry]) -> Steps[list[Any]]:
        results: list[Any] = []
        if name in self._ahead and entries[0].index <= (stored := self._ahead[name].index):
            skipped = [entry for entry in entries if entry.index <= stored]
            unknown = [load_result(None, None)] * len(skipped)
            results = (
                self._stores[name].commands.replay(skipped) if name in self._stores else unknown
            )
            self._router.used.add(name)
        if len(results) < len(entries):
            try:
                results += yield from super()._apply_run(name, entries[len(results) :])
            except UncertainFailure as failure:
                if (failed := failed_entry(failure)) is not None:
                    failed.results[:0] = results
                    self._require(name, entries[: len(failed.results)])
                raise
        self._require(name, entries)
        return results

    def _require(self, name: str, applied: Sequence[Entry]) -> None:
        if applied and name in self._durable:
            self._required[name] = applied[-1].index

    def skips(self, index: int, command: bytes) -> bool:
        """Return whether a logged call does not run again, because its machine has stored it."""
        if not self._position.index:  # without a checkpoint, the stored states are discarded
            return False
        try:
            name, _ = self._router.route_logged(headers.split(command)[1])
        except InvalidCommand:  # an entry of the framework
            return False
        return self._has_stored(name, index)

    def _has_stored(self, name: str, index: int) -> bool:
        return name in self._ahead and self._ahead[name].index >= index

    def _effect_steps(self, name: str) -> Steps[str]:
        """A store undoes a failed command."""
        return NO_EFFECT if name in self._stores else (yield from super()._effect_steps(name))

    def snapshot(self) -> StateSnapshot:
        self._gate.check_savable()
        if not self.is_consistent():
            raise StateUnavailable("the member has not applied its log again yet")
        if self._begun is None or self._begun[0] != self._revision():
            return super().snapshot()
        sections = self._begun[1].copy()
        with contextlib.ExitStack() as on_error:
            for name, adapter in sorted(self._router.adapters.items()):  # the router's order
                sections[name] = adapter.snapshot() if adapter.is_durable else sections.pop(name)
                on_error.callback(sections[name].release)
            on_error.pop_all()
        return FramedSnapshot(sections, self._router.used)

    def _revision(self) -> object:
        """Return a value that changes whenever the sections of a checkpoint may change."""
        return self._replacements, self._command_index, self._gate.state.value, self.time.release

    def restore_steps(self, chunks: Iterable[bytes], position: Position) -> Iterator[Step]:
        self._waiting = None
        self._replacements += 1
        self._rule.reset()
        # A start would prefer the checkpoint to the snapshot, and a blocked member may write none.
        if position.index <= self._applied.index or self._gate.is_blocked:
            yield self._writing
            self._remove_checkpoint()
        yield from super().restore_steps(chunks, position)
        stored = self._stored_positions()  # the snapshot lacks machines that were added later
        self._applied = position
        self._required = {name: min(at.index, position.index) for name, at in stored.items()}
        self._ahead = {name: at for name, at in stored.items() if at.index > position.index}

    def discard(self) -> None:
        for name, path in self._machine_directories.items():
            set_aside(self._router.adapters[name], path)
        self._replacements += 1
        self._remove_checkpoint(set_file_aside)
        super().discard()
        self.lost_state = 0, ""
        self._applied = Position()
        self._required, self._ahead, self._waiting = {}, {}, None

    def _remove_checkpoint(self, remove: Callable[[Path], None] = remove_checkpoint) -> None:
        wait([self._writing] if self._writing else [])
        remove(self._directory / CHECKPOINT_FILE)
        self._position = Position()

    def is_checkpoint_due(self) -> bool:
        """Return whether to write a periodic checkpoint now.

        The ``CheckpointRule`` does not delay one after a failed command or a step of a switch. They
        are rare, and what the member keeps for them is only freed by a checkpoint.
        """
        if not self._position.index or self._waiting is not None or self._gate.is_blocked:
            return True
        rare = self._resolver.failed_index, self._gate.state.value.step_index
        unsaved = range(self._position.index + 1, self._applied.index + 1)
        return any(index in unsaved for index in rare) or self._rule.is_due()

    def _applied_work(self) -> Work:
        """Include the stores' threads, because a power loss can undo their unsynced commits."""
        stores = [adapter.commands for adapter in self._stores.values()]
        return Work(
            self.kept_log.total_bytes + sum(each.outcome_bytes for each in stores),
            self._cpu_times.commands_s + sum(each.writer_cpu_s for each in stores),
        )

    async def checkpoint(
        self, between_batches: Callable[[Steps[Any]], Awaitable[Any]], files: ThreadPool
    ) -> None:
        """Write a checkpoint of the applied state, unless a machine has not stored enough yet.

        Raises:
            SnapshotFailed: the state cannot be stored, or was replaced.
            OSError: the file cannot be written.
        """
        async with self._checkpointing:  # an earlier state must not replace a later one
            await self._checkpoint(between_batches, files)

    async def _checkpoint(
        self, between_batches: Callable[[Steps[Any]], Awaitable[Any]], files: ThreadPool
    ) -> None:
        replacements = self._replacements
        if self._gate.is_blocked:  # it is no source, and no later checkpoint frees this memory
            self._begun = None
        if self._waiting is None and self._applied != self._position:
            freezing = between_batches(self._freeze_steps())
            position, required, snapshot, revision = await self._rule.freeze(freezing)
            draft, chunks = _Draft(self._directory, position, required), []
            is_begun = self._gate.state.value.next_label is not None
            with releasing(snapshot):
                for chunk in self._rule.serialize(snapshot):
                    draft.add(await asyncio.sleep(0, chunk))
                    if is_begun:
                        chunks.append(chunk)
                    if len(draft.unwritten) >= _PART_BYTES:
                        await self._write(draft.flush, files)
            self._begun = (revision, await _sections_of(chunks)) if is_begun else None
            if replacements == self._replacements:
                self._waiting = draft
        if (checkpoint := self._waiting) is not None and self._is_complete(checkpoint):
            self._waiting = None
            await self._write(checkpoint.write_checkpoint, files)
            if replacements != self._replacements:
                return
            self._position = checkpoint.position
            self._rule.note_written()
            for adapter in self._stores.values():
                adapter.commands.checkpointed(checkpoint.position.index)

    async def _write(self, write: Callable[[], None], files: ThreadPool) -> None:
        self._writing = files.submit(self._rule.write, write)
        await asyncio.wrap_future(self._writing)

    def _freeze_steps(self) -> Steps[tuple[Position, dict[str, int], StateSnapshot, object]]:
        self._gate.check_savable()
        for adapter in self._stores.values():
            yield from adapter.commands.sync_steps()
        self.kept_log.check_compaction()
        snapshot = yield from freeze(self._snapshot_without(self._durable))
        return self._applied, dict(self._required), snapshot, self._revision()

    def _stored_positions(self) -> dict[str, Position]:
        return {name: self._router.adapters[name].position() for name in self._durable}

    def _is_complete(self, checkpoint: Checkpoint | _Draft) -> bool:
        stored = self._stored_positions()
        return all(at.index >= checkpoint.required.get(name, 0) for name, at in stored.items())
