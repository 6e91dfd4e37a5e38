"""Reads the log and the snapshots in a data directory, without changing it."""

from __future__ import annotations

import contextlib
import io
import json
import os
import shutil
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextvars import ContextVar
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import attrs

from consensus.backup.file import storage_errors
from consensus.deployment.switch.entries import without_program_headers
from consensus.engines.native.proposals.batches import decode_batch, entry_command_count
from consensus.engines.native.startup.bootstrap import LOG_FILES
from consensus.engines.native.startup.repair import newest_configuration
from consensus.errors import InvalidCommand, ReadFailed, StorageError, Unsupported
from consensus.raft.configuration import Configuration
from consensus.runtime.concurrency.threads import in_thread
from consensus.runtime.system.files import open_descriptor, pread
from consensus.services.deduplication import headers
from consensus.services.failures.notes import Notes
from consensus.services.failures.votes import PREFIX, Ballot, Verdict, Vote
from consensus.storage.directory import IDENTITY
from consensus.storage.durable import is_locked
from consensus.storage.files import File, FileSystem
from consensus.storage.recovery import LogDamaged, RecoveredLog, read_log
from consensus.storage.segments import segment_name, segment_numbers
from consensus.storage.snapshots import SnapshotStore, StoredMeta
from consensus.types import Entry, Position

WORK_S: Final = 0.0005
PAUSE_S: Final = 0.00005
READ_ATTEMPTS: Final = 3
"""A running member may write or remove a file while it is read."""

_abandoned: Final[ContextVar[threading.Event | None]] = ContextVar("abandoned", default=None)
"""In a thread of ``read_in_thread``, the event that nobody waits for the result any more."""


async def read_in_thread[T](read: Callable[..., T], *arguments: object) -> T:
    """Call a function in a thread. After a cancellation, it ends at its next pause or file read."""
    abandoned = threading.Event()

    def run() -> T:
        _abandoned.set(abandoned)
        return read(*arguments)

    try:
        return await in_thread(run)
    finally:
        abandoned.set()


def _check_awaited() -> None:
    abandoned = _abandoned.get()
    if abandoned is not None and abandoned.is_set():
        raise ReadFailed("the request for the log has ended")


def paced[T](items: Iterable[T]) -> Iterator[T]:
    """Yield the items with short pauses, in which a member in this process gets the GIL."""
    due_s = time.perf_counter() + WORK_S
    for item in items:
        yield item
        if time.perf_counter() >= due_s:
            _check_awaited()
            time.sleep(PAUSE_S)
            due_s = time.perf_counter() + WORK_S


def split_call(command: bytes) -> tuple[bytes, bytes]:
    """Return the headers that make a logged call apply once, and the call without any header."""
    try:
        return headers.split(without_program_headers(command))
    except InvalidCommand:  # an entry of the framework, or the bytes of a plain machine
        return b"", command


class StoredState(NamedTuple):
    """A snapshot. ``chunks`` returns its data, or raises ``DataDamaged``."""

    position: Position
    chunks: Callable[[], Iterator[bytes]]
    unverified_chunks: Callable[[], Iterator[bytes]] | None = None
    """Returns the same data without a first pass that verifies them, if ``chunks`` makes one."""


@attrs.define
class StoredHistory:
    """What a data directory has of its group's past.

    Args:
        base_index: the index of the command before ``entries``.
        entries: the commands with their headers, without gaps.
        commit_index: the last command of which the member knows that it is committed.
        snapshots: the oldest first. The log may not continue from each of them.
        members: the address of each member, if the engine stores them.
        damage: why the log ends early; empty if it is intact.
        offset_ms: the present offset of the group's time, if a running member has told it.
    """

    directory: Path
    base_index: int
    entries: list[Entry]
    commit_index: int
    snapshots: list[StoredState]
    members: dict[str, str] = attrs.Factory(dict)
    damage: str = ""
    offset_ms: int | None = None

    @property
    def last_index(self) -> int:
        return self.base_index + len(self.entries)

    def entry(self, index: int) -> Entry | None:
        """Return the command at ``index``; None if the log does not have it."""
        is_logged = self.base_index < index <= self.last_index
        return self.entries[index - self.base_index - 1] if is_logged else None

    def continues(self, position: Position) -> bool:
        """Return whether the log has the commands after a state, and does not contradict it."""
        entry = self.entry(position.index)
        return entry.term == position.term if entry else position.index == self.base_index

    def is_in_use(self) -> bool:
        """Return whether a member runs in the directory."""
        return is_locked(self.directory / "lock")

    def verdicts(self) -> dict[int, Verdict]:
        """Return the group's decisions about failed and skipped commands, by their indexes."""
        ballots: dict[int, Ballot] = {}
        for _, index, _, command in paced(self.entries):
            if command.startswith(PREFIX) and index <= self.commit_index:
                vote = Vote.decode(command)
                ballots.setdefault(vote.index, Ballot()).add(vote, index)
        verdicts = {index: each.verdict for index, each in ballots.items() if each.verdict}
        for index, note in Notes.read(self.directory).by_index.items():
            if note.verdict and note.verdict.skips >= verdicts.get(index, note.verdict).skips:
                verdicts[index] = note.verdict
        return verdicts


def read_history(
    directory: Path | str, commit_index: int = 0, *, with_compacted: bool = True
) -> StoredHistory:
    """Read a data directory. ``commit_index`` is that of its member, if the member runs.

    Without ``with_compacted``, the result has only the log that the member loads at startup. The
    older commands in the files can take several times as much memory.

    Raises:
        StorageError: it is not a data directory, or cannot be read.
        Unsupported: it belongs to the engine of another package.
    """
    directory = Path(directory)
    with storage_errors(f"cannot read the data directory {directory}"):
        engine = engine_of(directory)
        if engine == "native":
            history = _read_native(directory, with_compacted)
        elif engine == "pysyncobj":
            history = _read_pysyncobj(directory)
        else:
            raise Unsupported(f"the log of the engine {engine!r} cannot be read")
    stored = [each.position for each in history.snapshots if history.continues(each.position)]
    known = max(commit_index, history.commit_index, *(each.index for each in stored))
    history.commit_index = min(max(known, history.base_index), history.last_index)
    # As when the commands are applied, no timestamp is before an earlier one.
    clocks_ms, latest_ms = {each.index + 1: each.clock_ms for each in stored}, 0
    for place, entry in enumerate(paced(history.entries)):
        latest_ms = max(latest_ms, entry.clock_ms, clocks_ms.get(entry.index, 0))
        if latest_ms != entry.clock_ms:
            history.entries[place] = entry._replace(clock_ms=latest_ms)
    return history


def engine_of(directory: Path) -> str:
    """Return the name of a data directory's engine, or raise ``StorageError``."""
    if not (directory / IDENTITY).exists() and any(directory.glob(LOG_FILES)):
        return "native"  # a clean-up job has deleted the file, and the data may be the only copy
    try:
        engine: str = json.loads((directory / IDENTITY).read_bytes())["engine"]
    except FileNotFoundError, NotADirectoryError, ValueError, KeyError, TypeError:
        raise StorageError(
            f"{directory} is not the data directory of a member: it has no valid {IDENTITY}"
        ) from None
    return engine


def _read_native(directory: Path, with_compacted: bool) -> StoredHistory:
    log, damage = read_segments(directory, with_compacted=with_compacted)
    compacted = log.compacted or []
    base_index = commit_index = log.base.command_index - sum(map(entry_command_count, compacted))
    entries: list[Entry] = []
    for each in paced((*compacted, *log.entries)):
        if entry_command_count(each):
            batch = decode_batch(each.data, each.term, base_index + len(entries) + 1)
            fields = enumerate(zip(batch.clocks_ms, batch.commands, strict=True), batch.index)
            entries += (Entry(each.term, index, ms, command) for index, (ms, command) in fields)
        if each.index <= max(log.hard_state.commit_index, log.base.index):
            commit_index = base_index + len(entries)
    snapshots = stored_snapshots(directory)
    addresses = {peer.id: peer.address for peer in newest_configuration(log, Configuration()).peers}
    return StoredHistory(directory, base_index, entries, commit_index, snapshots, addresses, damage)


def stored_snapshots(directory: Path) -> list[StoredState]:
    """Return the snapshots of the native engine, the oldest first."""
    store = SnapshotStore(_ReadOnlyFiles(directory / "snap"))
    return [
        StoredState(
            Position(meta.command_index, meta.raft.term, meta.clock_ms),
            partial(_snapshot_chunks, store, meta),
            partial(store.contents, meta.raft),
        )
        for meta in store.readable()
    ]


def read_segments(
    directory: Path, *, only_last: bool = False, with_compacted: bool = True
) -> tuple[RecoveredLog, str]:
    """Return the log of the native engine up to its first damage, and a description of the damage.

    Args:
        only_last: read the log as if the segments that Raft does not need had been purged.
        with_compacted: see ``read_log``.
    """
    path = directory / "wal"
    numbers = segment_numbers(_ReadOnlyFiles(path)) if only_last else []
    count = 1
    while count < len(numbers):
        with contextlib.suppress(LogDamaged):  # as when the log's base is in an earlier segment
            log = _recover(_ReadOnlyFiles(path, segment_name(numbers[-count])), with_compacted)
            if log.entries or log.compacted:  # otherwise an earlier segment has the last entry
                return log, ""
        count *= 2
    attempt = 0
    while True:
        attempt += 1
        try:
            return _recover(_ReadOnlyFiles(path), with_compacted), ""
        except (LogDamaged, FileNotFoundError) as error:
            if attempt < READ_ATTEMPTS:
                continue
            if not isinstance(error, LogDamaged) or error.recovered.base_missing:
                raise
            return error.recovered, str(error)


def _recover(files: FileSystem, with_compacted: bool) -> RecoveredLog:
    log, segments = read_log(files, 0, with_compacted=with_compacted)
    for segment in segments:
        segment.file.close()
    return log


def _snapshot_chunks(store: SnapshotStore, meta: StoredMeta) -> Iterator[bytes]:
    store.verify(meta.raft)
    return store.contents(meta.raft)


def _read_pysyncobj(directory: Path) -> StoredHistory:
    from consensus.engines.pysyncobj.export import exported
    from consensus.engines.pysyncobj.journal import SegmentJournal

    with tempfile.TemporaryDirectory(prefix="raftyard-") as temporary:
        # Opening the journal repairs an interrupted write.
        copy = _copy_without_machines(directory, Path(temporary, "copy"))
        journal = SegmentJournal(copy)
        committed = journal.getRaftCommitIndex()
        journal._destroy()
        with exported(copy) as log:
            base, entries, commit_index = log.base, list[Entry](), 0
            snapshots = [StoredState(base, [*log.chunks].__iter__)] if base.index else []
            for log_index, (term, frame) in enumerate(log.entries, log.base_index + 1):
                if frame:
                    for _, clock_ms, command in frame.proposals:
                        entries.append(
                            Entry(term, base.index + len(entries) + 1, clock_ms, command)
                        )
                if log_index <= committed:
                    commit_index = base.index + len(entries)
    return StoredHistory(directory, base.index, entries, commit_index, snapshots)


def _copy_without_machines(directory: Path, copy: Path) -> Path:
    ignore = shutil.ignore_patterns("machines", "machine", "*.tmp")
    for _ in range(READ_ATTEMPTS - 1):
        try:
            return shutil.copytree(directory, copy, ignore=ignore)
        except shutil.Error:
            shutil.rmtree(copy)
    return shutil.copytree(directory, copy, ignore=ignore)


class _ReadOnlyFile(File):
    """Ignores the repair of an interrupted write, which reading the log includes."""

    def __init__(self, path: Path) -> None:
        self._file = io.FileIO(path, opener=open_descriptor)

    def read(self, offset: int, size: int) -> bytes:
        _check_awaited()
        return pread(self._file.fileno(), size, offset)

    def size(self) -> int:
        return os.fstat(self._file.fileno()).st_size

    def close(self) -> None:
        self._file.close()

    def write(self, offset: int, data: bytes) -> None:
        pass

    def sync(self) -> None:
        pass

    def resize(self, size: int) -> None:
        pass


@attrs.frozen
class _ReadOnlyFiles(FileSystem):
    """Ignores the removal of obsolete files, which reading the log includes."""

    _path: Path
    _first_name: str = ""
    """The files whose names sort before this name are not listed."""

    def open(self, name: str) -> File:
        return _ReadOnlyFile(self._path / name)

    def names(self) -> Sequence[str]:
        names = os.listdir(self._path) if self._path.exists() else []
        return sorted(name for name in names if name >= self._first_name)

    def rename(self, old: str, new: str) -> None:
        pass

    def remove(self, name: str) -> None:
        pass

    def sync_names(self) -> None:
        pass
