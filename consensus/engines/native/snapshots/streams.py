"""Transfers snapshots over the network, each in a task of its own.

See ``incoming`` and ``outgoing`` for how an interrupted transfer is resumed.
"""

from __future__ import annotations

import asyncio
import time
from typing import Final

import attrs

from consensus.engine import EngineHost
from consensus.engines.native.config import Services
from consensus.engines.native.snapshots import failures
from consensus.engines.native.snapshots.incoming import (
    IncomingSnapshots,
    SnapshotHeader,
    SnapshotReceiver,
)
from consensus.engines.native.snapshots.outgoing import OutgoingSnapshots
from consensus.errors import (
    ConsensusError,
    ReadFailed,
    SnapshotRefused,
    StateUnavailable,
    StorageError,
)
from consensus.problems import Problem
from consensus.raft.configuration import Configuration, InvalidConfiguration
from consensus.raft.core import Core
from consensus.raft.messages import SnapshotMeta
from consensus.raft.progress import ProgressState
from consensus.runtime.concurrency.steps import wait_step, wait_steps
from consensus.runtime.logerrors import loggable_summary
from consensus.runtime.logs import get_logger
from consensus.storage.snapshots import StoredMeta
from consensus.transport import wire_pb2 as wire
from consensus.transport.codec import BadFrame
from consensus.transport.dialling import LogThrottle
from consensus.transport.tcp import TcpTransport
from consensus.types import NodeId

log = get_logger(__name__)

CONNECTION_ERRORS: Final = (OSError, BadFrame, asyncio.IncompleteReadError)
RETRY_S: Final = 1.0
"""The pause after a snapshot could not be made."""
LASTING_S: Final = 5.0
"""The status names an error that has recurred for this long."""
SILENT_TIMEOUTS: Final = 5
"""No snapshot is retried for a member that has been silent for this many election timeouts."""


@attrs.define(eq=False)
class SnapshotStreams:
    """Sends and receives the snapshots of one member."""

    _core: Core
    _host: EngineHost
    _incoming: IncomingSnapshots
    _outgoing: OutgoingSnapshots
    _transport: TcpTransport
    _services: Services
    _receivers: set[NodeId] = attrs.field(factory=set, init=False)
    _throttle: LogThrottle = attrs.field(factory=LogThrottle, init=False)
    problems: dict[NodeId, Problem] = attrs.field(factory=dict, init=False)
    """Why members have long been waiting for a snapshot."""

    def send(self, peer: NodeId) -> None:
        """Start to send a snapshot, unless this member is being sent one already."""
        if peer not in self._receivers:
            self._receivers.add(peer)
            self._services.spawn(self._send(peer))

    def receive(self, sender: NodeId, term: int, header: wire.Snapshot) -> _Sink:
        """Accept a snapshot that a peer begins to send; raise ``ConsensusError`` to refuse it."""
        try:
            configuration = Configuration.decode(header.configuration)
        except InvalidConfiguration as error:
            raise SnapshotRefused(str(error)) from error
        raft_meta = SnapshotMeta(header.index, header.term, configuration)
        meta = StoredMeta(raft_meta, header.command_index, header.clock_ms)
        try:
            receiver = self._incoming.begin(SnapshotHeader(header.id, sender, term, meta))
        except SnapshotRefused:
            self._services.wake()  # the core may have an acknowledgement to send
            raise
        if receiver.offset:
            log.info("resuming a snapshot", peer=sender, index=header.index, offset=receiver.offset)
        return _Sink(receiver, self._services)

    async def _send(self, peer: NodeId) -> None:
        index = 0
        try:
            index = await self._transfer_with_retries(peer)
        finally:
            self.problems.pop(peer, None)
            self._receivers.discard(peer)
            self._core.report_snapshot(peer, arrived=index > 0, index=index)
            self._services.wake()

    async def _transfer_with_retries(self, peer: NodeId) -> int:
        """Like ``_transfer``, but handle the errors of making a snapshot; see ``failures``."""
        first_failure_s = None
        while True:
            try:
                return await self._transfer(peer)
            except Exception as error:
                first_failure_s = first_failure_s or time.monotonic()
                if self._gives_up(peer, error, time.monotonic() > first_failure_s + LASTING_S):
                    return 0
            await asyncio.sleep(RETRY_S)
            if not self._awaits_snapshot(peer):
                return 0

    def _gives_up(self, peer: NodeId, error: Exception, has_lasted: bool) -> bool:
        """Report an error, and return whether the member gets the whole log instead."""
        reason = str(error) if isinstance(error, ConsensusError) else loggable_summary(error)
        if failures.cannot_make_snapshots(error) and self._core.send_log_instead(peer):
            log.warning(
                "no snapshot can be sent; the member applies the whole log with its own code",
                peer=peer,
                reason=reason,
            )
            return True
        if self._throttle.is_due((peer, type(error.__cause__ or error))):
            log.warning("no snapshot can be sent; trying again", peer=peer, reason=reason)
        if has_lasted:
            self.problems[peer] = failures.blocked_peer(self._core.node_id, peer, error)
        return False

    def _awaits_snapshot(self, peer: NodeId) -> bool:
        core, progress = self._core, self._core.progress.get(peer)
        if progress is None or progress.state is not ProgressState.SNAPSHOT:
            return False
        silent_ticks = core.now_ticks - (progress.active_tick or 0)
        return silent_ticks <= SILENT_TIMEOUTS * core.config.election_timeout_ticks

    async def _transfer(self, peer: NodeId) -> int:
        """Send a snapshot; return the index of its last entry, or 0 if it has not arrived."""
        outgoing = self._outgoing
        await self._host.between_batches()
        if not self._core.is_leader:
            return 0
        try:
            snapshot = outgoing.open(peer)
        except (ReadFailed, StateUnavailable) as error:
            log.debug("no snapshot can be sent yet", peer=peer, reason=str(error))
            return 0
        meta = snapshot.meta
        log.info("sending a snapshot", peer=peer, index=meta.raft.index)
        header = wire.Snapshot(
            id=snapshot.id,
            index=meta.raft.index,
            term=meta.raft.term,
            configuration=meta.raft.configuration.encode(),
            clock_ms=meta.clock_ms,
            command_index=meta.command_index,
        )
        report = outgoing.refused
        try:
            await wait_steps(failures.of_machine(snapshot.freeze_steps))
            chunks, term = failures.of_machine(snapshot.chunks), self._core.term
            await self._transport.send_snapshot(peer, term, header, chunks, outgoing.is_urgent)
            report = outgoing.arrived
        except CONNECTION_ERRORS as error:
            report = outgoing.broke
            log.warning(
                "sending a snapshot was interrupted", peer=peer, reason=str(error) or repr(error)
            )
        except SnapshotRefused as error:
            log.warning("a snapshot was refused", peer=peer, reason=str(error))
        except ReadFailed as error:  # the next attempt takes a new snapshot
            log.warning("a saved snapshot cannot be sent", peer=peer, reason=str(error))
        finally:
            report(peer)
        return meta.raft.index if report == outgoing.arrived else 0


@attrs.frozen(eq=False)
class _Sink:
    """Stores one received snapshot; stops the member if the disk fails."""

    _receiver: SnapshotReceiver
    _services: Services

    @property
    def offset(self) -> int:
        return self._receiver.offset

    def write(self, chunk: bytes) -> None:
        self._receiver.write(chunk)

    def finish(self, size: int, checksum: int) -> None:
        self._receiver.finish(size, checksum)

    async def drain(self) -> None:
        backlog = self._receiver.file.backlog
        await wait_step(backlog)
        try:
            backlog.result()
        except StorageError as error:
            self._services.halt(str(error))
            raise
        self._services.wake()  # a complete snapshot is installed before the sender learns of it
        await asyncio.sleep(0)

    def close(self) -> None:
        self._receiver.close()
