"""The native engine with PySyncObj's rules for members: an address is an id, and may return."""

from __future__ import annotations

import sys
from collections.abc import Callable, Collection
from typing import Final

import attrs

from consensus.engine import COMMAND_BYTES_LIMIT, EngineHost
from consensus.engines.native.config import EngineConfig
from consensus.engines.native.engine import ELECTION_HEARTBEATS_MIN, NativeEngine
from consensus.engines.native.member import RunningMember
from consensus.engines.native.membership.directory_ids import DirectoryIds
from consensus.errors import SnapshotRefused
from consensus.raft.messages import AnyMessage
from consensus.storage.directory import DataDirectory
from consensus.syncobj.cluster.directory import CLUSTER, MemberDirectory
from consensus.syncobj.cluster.joining import JoinGuard
from consensus.syncobj.config import SyncObjConf
from consensus.transport import wire_pb2 as wire
from consensus.transport.network import SharedPort
from consensus.transport.streams import SnapshotSink
from consensus.types import NodeId

CATCH_UP_BATCHES: Final = 64
"""Batches of calls that stay in the log behind a snapshot."""


class _ChangingDirectoryIds(DirectoryIds):
    """Accepts a peer with another directory, and calls ``changed``. The first id stays stored."""

    def __init__(
        self, data: DataDirectory, node_id: NodeId, changed: Callable[[NodeId], None]
    ) -> None:
        super().__init__(data, node_id)
        self._changed = changed
        self._latest: dict[NodeId, str] = {}

    def refusal(self, sender: NodeId, sender_id: str, own_id: str) -> str:
        if self._latest.setdefault(sender, sender_id) != sender_id:
            self._latest[sender] = sender_id
            self._changed(sender)
        return "" if self.of(sender) else super().refusal(sender, sender_id, "")


class _GuardedMember(RunningMember):
    """A running member whose messages pass a ``JoinGuard``."""

    def __init__(
        self,
        config: EngineConfig,
        data: DataDirectory,
        host: EngineHost,
        guard: JoinGuard,
        conf: SyncObjConf,
    ) -> None:
        self._guard = guard
        self._conf = conf
        super().__init__(config, data, host)

    def _open_directory_ids(self, data: DataDirectory) -> DirectoryIds:
        return _ChangingDirectoryIds(
            data, self._config.node_id, lambda peer: self.driver.core.reset_progress(peer)
        )

    def _may_be_member(self, sender: NodeId) -> bool:
        """With dynamic membership, a member may be missing from this member's log."""
        return not self._config.fixed_members or self.driver.core.configuration.is_voter(sender)

    def _receive(self, message: AnyMessage) -> None:
        if self._guard.accepts(message) and self._may_be_member(message.sender):
            super()._receive(message)

    def _send(self, message: AnyMessage) -> None:
        if self._guard.may_send(message):
            super()._send(message)

    def snapshot_incoming(self, sender: NodeId, term: int, header: wire.Snapshot) -> SnapshotSink:
        if not self._may_be_member(sender):
            raise SnapshotRefused(f"{sender} is not among the otherNodes of this member")
        if not self._guard.informed:
            raise SnapshotRefused("this member has no data, and waits for the other members")
        if self._config.fixed_members:
            header.configuration = self._config.bootstrap.encode()
        return super().snapshot_incoming(sender, term, header)

    def _tick(self) -> None:
        """Count silent members as active until ``leaderFallbackTimeout`` is nearly over."""
        core = self.driver.core
        # The core takes up to two election timeouts to notice that a majority is inactive.
        ticks = (
            self._conf.leaderFallbackTimeout / self._config.tick_s
            - 2 * core.config.election_timeout_ticks
        )
        for peer, progress in core.progress.items():
            if core.now_ticks - (progress.active_tick or core.leader_since) < ticks:
                core.bytes_sent(peer)
        super()._tick()


class SyncObjEngine(NativeEngine):
    """The engine of one member. It declares ``code_version`` as its feature level."""

    def __init__(
        self,
        address: str,
        others: Collection[str],
        conf: SyncObjConf,
        directory: MemberDirectory,
        network: SharedPort,
        code_version: int,
    ) -> None:
        # The engine waits one to two times this; the mean is then that of the configured range.
        election_s = max(conf.raftMinTimeout, (conf.raftMinTimeout + conf.raftMaxTimeout) / 3)
        election_ms = max(round(election_s * 1000), ELECTION_HEARTBEATS_MIN)
        heartbeat_ms = min(
            round(conf.appendEntriesPeriod * 1000), election_ms // ELECTION_HEARTBEATS_MIN
        )
        super().__init__(
            address,
            {member: member for member in (address, *others)},
            directory.path,
            cluster=CLUSTER,
            origin="",
            election_timeout_ms=election_ms,
            heartbeat_interval_ms=max(heartbeat_ms, 1),
            snapshot_entries=sys.maxsize,  # ``CompactionSchedule`` decides
            strict_reconfig_check=False,
            feature_level=code_version,
            oldest_feature_level=code_version,
            command_bytes_max=COMMAND_BYTES_LIMIT,
        )
        self._config = attrs.evolve(
            self._config,
            core=attrs.evolve(self._config.core, reusable_ids=True),
            transport=attrs.evolve(self._config.transport, shared_port=network),
            catch_up_entries=CATCH_UP_BATCHES,
            fixed_members=not conf.dynamicMembershipChange,
        )
        self.guard = JoinGuard(joining=directory.joining, durable=directory.durable)
        self._directory = directory
        self._conf = conf

    @property
    def running(self) -> RunningMember:
        """The started member."""
        return self._started()

    def _open_directory(self) -> DataDirectory:
        return self._directory.data

    def _open_member(self, data: DataDirectory, host: EngineHost) -> RunningMember:
        return _GuardedMember(self._config, data, host, self.guard, self._conf)
