"""Takes, sends and receives snapshots, with the interface of PySyncObj's serializer.

PySyncObj's own serializer forks the process, or blocks it while it pickles the state. This one
freezes the machine, writes the snapshot in slices between other work, and lets PySyncObj compact
the log once the file is complete and synced. A received snapshot is verified, replaces the old one,
and is restored in steps.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, BinaryIO, Final

import attrs
from pysyncobj.config import SERIALIZER_STATE

from consensus.engines.pysyncobj.config import MemberConfig, PeerNode
from consensus.engines.pysyncobj.delivery import Delivery
from consensus.engines.pysyncobj.frames import decode_entry
from consensus.engines.pysyncobj.journal import LogEntry, SegmentJournal
from consensus.engines.pysyncobj.pending import PendingFrames
from consensus.engines.pysyncobj.snapshot_file import (
    SYNC_BYTES,
    DumpHeader,
    DumpWriter,
    SnapshotReader,
    StreamChecksum,
    replace_snapshot,
)
from consensus.engines.replay_cost import ReplayCost
from consensus.errors import OutcomeUnknown, SnapshotFailed, StorageError
from consensus.runtime.concurrency.steps import wait_steps
from consensus.runtime.logerrors import loggable_summary
from consensus.runtime.logs import get_logger
from consensus.runtime.system.files import sync_data
from consensus.statemachine import StateSnapshot
from consensus.storage.durable import create_private

log = get_logger(__name__)

SLICE_S: Final = 0.003  # time in seconds after which writing a snapshot yields to other work
RETRY_S: Final = 30.0  # time in seconds between a failed snapshot and the next attempt
PIECE_BYTES: Final = 64 * 1024  # size of the parts in which a snapshot is sent
KEEP_ENTRIES: Final = 1_000
"""Log entries before a snapshot that are kept for followers slightly behind."""
KEEP_BYTES: Final = 16 * 1024 * 1024  # no such entries are kept if the log is larger than this
LOG_BYTES_MAX: Final = 256 * 1024 * 1024
"""Size of the log that causes a snapshot of any size: PySyncObj keeps the log in memory."""
LOG_ENTRIES_FACTOR: Final = 20
"""Log entries, for each command of ``snapshot_entries``, that cause a snapshot: every linearizable
read adds an entry without a command."""

Piece = tuple[bytes, bool, bool]
"""Data, whether it is the first piece, and whether the snapshot has ended (without data)."""


@attrs.frozen(slots=True)
class LastSnapshot:
    """Command index, log index and file size of the last snapshot."""

    command_index: int = 0
    log_index: int = 0
    bytes: int = 0


@attrs.define(slots=True)
class IncomingSnapshot:
    """A snapshot that is being received."""

    file: BinaryIO
    checksum: StreamChecksum
    unsynced: int = 0


@attrs.define(eq=False)
class Serializer:
    """PySyncObj's serializer interface; ``applied_index`` returns PySyncObj's log index."""

    _path: Path
    _config: MemberConfig
    _journal: SegmentJournal
    _delivery: Delivery
    _pending: PendingFrames
    _applied_index: Callable[[], int]
    _replay_cost: ReplayCost
    last: LastSnapshot = attrs.field(factory=LastSnapshot, init=False)
    failure: str = attrs.field(default="", init=False)
    _requested: bool = attrs.field(default=False, init=False)
    _wanted_index: int = attrs.field(default=0, init=False)
    """The command index that a save must reach. Only freezing the host shows how far it has
    applied, so this begins at the last delivered command, and ``serialize`` lowers it."""
    _task: asyncio.Task[None] | None = attrs.field(default=None, init=False)
    _state: int = attrs.field(default=SERIALIZER_STATE.NOT_SERIALIZING, init=False)
    _compact_to: int = attrs.field(default=0, init=False)
    _retry_at: float = attrs.field(default=0.0, init=False)
    _outgoing: dict[PeerNode, BinaryIO] = attrs.field(factory=dict, init=False)
    _incoming: IncomingSnapshot | None = attrs.field(default=None, init=False)
    _received: SnapshotReader | None = attrs.field(default=None, init=False)

    # -- taking snapshots ---------------------------------------------------------------------

    def request(self) -> None:
        self._requested = True

    @property
    def is_writing(self) -> bool:
        return self._task is not None

    def begin_save(self) -> None:
        """Want a snapshot of what the host has applied, even if the last one has just failed."""
        self.failure, self._retry_at = "", 0.0
        self._wanted_index = self._delivery.delivered_index

    @property
    def is_saving(self) -> bool:
        """Whether the snapshot that ``begin_save`` wants is still missing."""
        return self.last.command_index < self._wanted_index

    def is_due(self) -> bool:
        """Return whether PySyncObj is to take a snapshot now.

        Without a request one is due after ``snapshot_entries`` commands, if the log is also larger
        than the last snapshot: a large state is not written again after a few commands, unless
        these are costly (see ``ReplayCost``).
        """
        if (
            self._delivery.waiting
            or self._delivery.skipping
            or self._task is not None
            or self._state != SERIALIZER_STATE.NOT_SERIALIZING
            or time.monotonic() < self._retry_at
        ):
            return False
        log_bytes, interval = self._journal.bytes, self._config.snapshot_entries
        commands = self._delivery.index - self.last.command_index
        due = (
            self._requested
            or (commands > interval and log_bytes > self.last.bytes)
            or log_bytes > LOG_BYTES_MAX
            or self._applied_index() - self.last.log_index > LOG_ENTRIES_FACTOR * interval
            or self._replay_cost.needs_snapshot()
        )
        if due:
            self._requested = False
        return due

    def serialize(self, data: tuple[Any, LogEntry, LogEntry, Any], id: int) -> None:
        """Begin a snapshot. ``data[1]`` is the last entry that PySyncObj has applied.

        The host can be behind that entry. A routine snapshot then waits for it to catch up. A save
        must not wait, because a host that stops ignores further commands. Its snapshot therefore
        ends at an earlier entry.
        """
        self._replay_cost.begin_snapshot()
        try:
            with self._replay_cost.measuring():
                frozen = self._delivery.freeze()
        except SnapshotFailed as error:
            self._fail(error)
            return
        if frozen is None:
            return
        position, state = frozen
        self._wanted_index = min(self._wanted_index, position.index)
        if position.index < self._delivery.index and not self.is_saving:
            state.release()
            return
        if (entries := self._entries_at(position.index, data[1][1])) is None:
            state.release()
            self._fail(SnapshotFailed("the machine has applied only a part of a log entry"))
            return
        previous, last = entries
        header = DumpHeader(position, previous, last, self._config.names)
        keep = min(KEEP_ENTRIES, self._config.snapshot_entries)
        self._compact_to = previous[1] - (keep if self._journal.bytes < KEEP_BYTES else 0)
        self._task = asyncio.get_running_loop().create_task(self._write(header, state))

    def _entries_at(self, command_index: int, applied_index: int) -> list[LogEntry] | None:
        """Return the two log entries with which a snapshot at ``command_index`` ends, if any.

        The search goes back from PySyncObj's ``applied_index``. It stays within the log, because
        the command is not before the last snapshot.
        """
        offset, index = applied_index - self._journal.first_index, self._delivery.index
        while index > command_index:
            frame = decode_entry(self._journal[offset][0])
            index -= len(frame.proposals) if frame else 0
            offset -= 1
        return self._journal[offset - 1 : offset + 1] if index == command_index else None

    def checkSerializing(self) -> tuple[int, int]:
        """Return the state of the last snapshot, once when it has ended, and where to compact."""
        if self._task is not None:
            return SERIALIZER_STATE.SERIALIZING, self._compact_to
        state, self._state = self._state, SERIALIZER_STATE.NOT_SERIALIZING
        return state, self._compact_to

    async def _write(self, header: DumpHeader, state: StateSnapshot) -> None:
        writer: DumpWriter | None = None
        try:
            await wait_steps(self._replay_cost.measured(state.freeze_steps()))
            writer = DumpWriter(self._path.with_suffix(".writing"), header)
            began = time.monotonic()
            for chunk in self._replay_cost.measured(state.chunks()):
                writer.write(chunk)
                if time.monotonic() - began > SLICE_S:
                    await asyncio.sleep(0)
                    began = time.monotonic()
            if header.last[1] < self.last.log_index:  # a newer snapshot was received meanwhile
                writer.abort()
                return
            writer.finish(self._path)
            self._set_last(header)
            self._replay_cost.end_snapshot(self.last.bytes)
            self._state = SERIALIZER_STATE.SUCCESS
            log.info("snapshot written", index=self.last.command_index, bytes=self.last.bytes)
        except BaseException as error:
            if writer is not None:
                with contextlib.suppress(OSError):
                    writer.abort()
            if not isinstance(error, Exception):
                raise
            self._fail(error)
        finally:
            state.release()
            self._task = None

    def _fail(self, error: Exception) -> None:
        self._state = SERIALIZER_STATE.FAILED
        self.failure = str(error) or type(error).__name__
        self._retry_at = time.monotonic() + RETRY_S
        reason = str(error) if isinstance(error, SnapshotFailed) else loggable_summary(error)
        log.error("snapshot failed; the log keeps growing", error=reason)

    def _set_last(self, header: DumpHeader) -> None:
        size = self._path.stat().st_size
        self.last = LastSnapshot(header.position.index, header.last[1], size)

    # -- sending ------------------------------------------------------------------------------

    def getTransmissionData(self, transmissionID: PeerNode) -> Piece | None:
        """Return the next piece for a peer; None if there is no snapshot."""
        file = self._outgoing.get(transmissionID)
        is_first = file is None
        if file is None:
            try:
                file = self._path.open("rb")
            except FileNotFoundError:
                return None
            self._outgoing[transmissionID] = file
        data = file.read(PIECE_BYTES)
        if not data:
            self.cancel_sending(transmissionID)
        return data, is_first, not data

    def cancelTransmisstion(self, id: PeerNode) -> None:
        """Do nothing: PySyncObj calls this also for paused links, which continue later."""

    def cancel_sending(self, node: PeerNode) -> None:
        """Begin with the first piece again when the next snapshot is sent to ``node``."""
        file = self._outgoing.pop(node, None)
        if file is not None:
            file.close()

    # -- receiving ----------------------------------------------------------------------------

    def setTransmissionData(self, data: Piece | None) -> bool:
        """Add a received piece; return whether a complete, newer snapshot is now installed."""
        if data is None:
            return False
        piece, is_first, is_last = data
        path = self._path.with_suffix(".incoming")
        if is_first:
            self._close_incoming()
            self._incoming = IncomingSnapshot(create_private(path), StreamChecksum())
        incoming = self._incoming
        if incoming is None:
            return False
        incoming.file.write(piece)
        incoming.checksum.update(piece)
        incoming.unsynced += len(piece)
        if incoming.unsynced >= SYNC_BYTES or is_last:
            incoming.file.flush()
            sync_data(incoming.file.fileno())
            incoming.unsynced = 0
        if not is_last:
            return False
        self._close_incoming()
        if not incoming.checksum.matches():
            log.error("ignored a received snapshot: its checksum does not match")
            return False
        return self._install(path)

    def _install(self, path: Path) -> bool:
        try:
            reader = SnapshotReader(path)
        except StorageError as error:
            log.error("ignored a received snapshot", error=str(error))
            return False
        if reader.header.last[1] <= self._applied_index():
            reader.close()
            return False
        replace_snapshot(path, self._path)
        self._received = reader
        return True

    def deserialize(self) -> tuple[None, LogEntry, LogEntry, tuple[()]]:
        """Return the last entries that the snapshot covers, after which PySyncObj continues.

        A received snapshot is also passed to the state machine. At start the machine has already
        been restored.
        """
        reader, self._received = self._received, None
        if reader is not None:
            log.info("snapshot received", index=reader.header.position.index)
            self._pending.fail_all(OutcomeUnknown("a snapshot replaced this part of the log"))
            self._delivery.add_snapshot(reader)
        else:
            reader = SnapshotReader(self._path)
            reader.close()
        self._set_last(reader.header)
        return None, reader.header.last, reader.header.previous, ()

    def _close_incoming(self) -> None:
        if self._incoming is not None:
            self._incoming.file.close()
            self._incoming = None

    async def close(self) -> None:
        if self._task is not None:
            self._task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await self._task
        self._close_incoming()
        for node in list(self._outgoing):
            self.cancel_sending(node)
