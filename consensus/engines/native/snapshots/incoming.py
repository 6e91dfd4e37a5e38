"""Receives snapshots from a leader, and resumes transfers that were interrupted.

An unfinished snapshot stays in the store under a temporary name. If the next stream sends the same
snapshot, it continues there. A restart removes unfinished snapshots.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial

import attrs

from consensus.engines.native.snapshots.file import SnapshotFile
from consensus.errors import SnapshotRefused
from consensus.raft.core import Core
from consensus.raft.messages import InstallSnapshot, SnapshotMeta
from consensus.storage.jobs import Job, RunJob
from consensus.storage.snapshots import SnapshotStore, StoredMeta
from consensus.types import NodeId


@attrs.frozen(slots=True)
class SnapshotHeader:
    """What the leader ``sender`` of ``term`` sends before a snapshot's data.

    Two snapshots with the same ``id`` have the same data.
    """

    id: bytes
    sender: NodeId
    term: int
    meta: StoredMeta

    @property
    def content(self) -> tuple[bytes, StoredMeta]:
        """The identity of a snapshot, independent of its sender."""
        return self.id, self.meta


@attrs.define(eq=False)
class SnapshotReceiver:
    """Stores the data of one stream, after the ``offset`` bytes that earlier ones have brought."""

    _snapshots: IncomingSnapshots
    header: SnapshotHeader
    file: SnapshotFile
    offset: int = 0
    is_open: bool = True

    def write(self, chunk: bytes) -> None:
        """Store the next bytes.

        Raises:
            SnapshotRefused: another stream replaced this one, or the snapshot is obsolete.
        """
        self._snapshots.check_current(self)
        self.file.write(chunk)
        self.offset += len(chunk)

    def finish(self, size: int, checksum: int) -> None:
        """Install the snapshot if all data have arrived undamaged; otherwise discard it.

        Raises:
            SnapshotRefused: see ``write``.
        """
        self._snapshots.check_current(self)
        if (size, checksum) != (self.offset, self.file.checksum):
            self._snapshots.discard()
            raise SnapshotRefused(
                f"the received data are damaged: {self.offset} bytes of {size}, checksum "
                f"{self.file.checksum:08x} instead of {checksum:08x}"
            )
        self._snapshots.finish(self)

    def close(self) -> None:
        """End the stream. The next one may continue it."""
        self.is_open = False


@attrs.define(eq=False)
class IncomingSnapshots:
    """The snapshots that one member receives, at most one at a time.

    ``_install`` is called with a complete snapshot in the store. A snapshot is obsolete if its
    entries are committed here, unless ``_is_wanted`` returns True for it.
    """

    _store: SnapshotStore
    _run: RunJob
    _core: Core
    _install: Callable[[InstallSnapshot, StoredMeta], None]
    _is_wanted: Callable[[StoredMeta], bool] = lambda meta: False
    _current: SnapshotReceiver | None = attrs.field(default=None, init=False)
    _finishing: deque[SnapshotReceiver] = attrs.field(factory=deque, init=False)
    installed_bytes: int = attrs.field(default=0, init=False)
    """The size of the last complete snapshot."""
    _installed: SnapshotReceiver | None = attrs.field(default=None, init=False)

    @property
    def received_bytes(self) -> int:
        """How much has arrived of an unfinished snapshot."""
        return 0 if self._current is None else self._current.offset

    @property
    def is_receiving(self) -> bool:
        """Whether a snapshot is arriving, or is being synced."""
        return bool(self._finishing) or (self._current is not None and self._current.is_open)

    def begin(self, header: SnapshotHeader) -> SnapshotReceiver:
        """Accept a leader's snapshot.

        If the snapshot is obsolete, the core acknowledges its index. Otherwise the leader would
        send it again and again, and could not commit anything that needs this member.

        Raises:
            SnapshotRefused: it is obsolete, or a later leader is sending one.
        """
        core, current = self._core, self._current
        known_term = core.term
        if current is not None and current.is_open:
            known_term = max(known_term, current.header.term)
        if header.term < known_term:
            raise SnapshotRefused(f"sent in term {header.term}; this is term {known_term}")
        if self._is_obsolete(header.meta):
            core.step(self._message(header))
            raise SnapshotRefused(f"already at index {core.commit_index}")
        if current is not None and current.header.content == header.content:
            receiver = attrs.evolve(current, header=header, is_open=True)
        else:
            self.discard()
            meta = attrs.evolve(header.meta, preferred=True)
            receiver = SnapshotReceiver(self, header, SnapshotFile(self._store, meta, self._run))
        self._current = receiver
        return receiver

    def check_current(self, receiver: SnapshotReceiver) -> None:
        """Refuse a stream that another one replaced, or whose snapshot is obsolete."""
        if self._current is not receiver:
            raise SnapshotRefused("it is obsolete, or another stream has replaced this one")

    def finish(self, receiver: SnapshotReceiver) -> None:
        """Begin to sync a complete snapshot."""
        self._current = None
        receiver.file.finish()
        self._finishing.append(receiver)

    def install_synced(self) -> None:
        """Pass the next snapshot that is on disk to the core.

        Raises:
            StorageError: the disk failed. The node must stop.
        """
        if self._finishing and self._finishing[0].file.future.done():
            receiver = self._finishing.popleft()
            receiver.file.future.result()
            self.installed_bytes, self._installed = receiver.offset, receiver
            self._install(self._message(receiver.header), receiver.header.meta)

    def verifying_job(self, snapshot: SnapshotMeta) -> Job:
        """Return the job that verifies a stored snapshot, which may be the last received one."""
        installed = self._installed
        if installed is not None and installed.header.meta.raft == snapshot:
            return partial(self._store.verify_received, snapshot, installed.file.checksum)
        return partial(self._store.verify, snapshot)

    def discard(self) -> None:
        """Remove an unfinished snapshot; its stream is refused."""
        current, self._current = self._current, None
        if current is not None:
            current.file.abort()

    def discard_covered(self) -> None:
        """Remove an unfinished snapshot if its entries arrived as log entries meanwhile."""
        current = self._current
        if current is not None and self._is_obsolete(current.header.meta):
            self.discard()

    def _is_obsolete(self, meta: StoredMeta) -> bool:
        return meta.raft.index <= self._core.commit_index and not self._is_wanted(meta)

    def _message(self, header: SnapshotHeader) -> InstallSnapshot:
        return InstallSnapshot(
            sender=header.sender,
            receiver=self._core.node_id,
            term=header.term,
            snapshot=header.meta.raft,
        )
