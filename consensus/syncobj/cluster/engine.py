"""The native engine with PySyncObj's rules for members: an address is an id, and may return."""

from __future__ import annotations

import sys
from collections.abc import Callable, Collection
from typing import Final

from consensus.engine import COMMAND_BYTES_LIMIT
from consensus.engines.joining import JoinGuard
from consensus.engines.native.config import EngineConfig
from consensus.engines.native.engine import NativeEngine
from consensus.engines.native.options import ELECTION_HEARTBEATS_MIN
from consensus.engines.native.policy import MemberPolicy
from consensus.errors import SnapshotRefused
from consensus.raft.messages import AnyMessage
from consensus.storage.directory import DataDirectory
from consensus.syncobj.cluster.directory import CLUSTER, MemberDirectory
from consensus.syncobj.config import SyncObjConf, election_timeout_s
from consensus.transport.network import SharedPort
from consensus.types import NodeId

CATCH_UP_BATCHES: Final = 64
"""Batches of calls that stay in the log behind a snapshot."""


class SyncObjPolicy(MemberPolicy):
    """Lets members return without their data; their messages pass a ``JoinGuard``."""

    reusable_ids = True
    awaits_all_founders = False
    catch_up_entries = CATCH_UP_BATCHES

    def __init__(
        self,
        conf: SyncObjConf,
        directory: MemberDirectory,
        guard: JoinGuard,
        is_voter: Callable[[NodeId], bool],
    ) -> None:
        self.fixed_members = not conf.dynamicMembershipChange
        self.quorum_timeout_s = conf.leaderFallbackTimeout
        self._is_voter = is_voter
        self._directory = directory
        self._guard = guard

    def open_directory(self, config: EngineConfig) -> DataDirectory:
        return self._directory.data

    def accepts(self, message: AnyMessage) -> bool:
        return self._guard.accepts(message) and self._may_be_member(message.sender)

    def may_send(self, message: AnyMessage) -> bool:
        return self._guard.may_send(message)

    def check_snapshot(self, sender: NodeId) -> None:
        if not self._may_be_member(sender):
            raise SnapshotRefused(f"{sender} is not among the otherNodes of this member")
        if not self._guard.informed:
            raise SnapshotRefused("this member has no data, and waits for the other members")

    def _may_be_member(self, sender: NodeId) -> bool:
        """With dynamic membership, a member may be missing from this member's log."""
        return not self.fixed_members or self._is_voter(sender)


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
        election_ms = max(round(election_timeout_s(conf) * 1000), ELECTION_HEARTBEATS_MIN)
        heartbeat_ms = min(
            round(conf.appendEntriesPeriod * 1000), election_ms // ELECTION_HEARTBEATS_MIN
        )
        self.guard = JoinGuard(joining=directory.joining, durable=directory.durable)
        super().__init__(
            address,
            {member: member for member in (address, *others)},
            directory.path,
            cluster=CLUSTER,
            origin="",
            election_timeout_ms=election_ms,
            heartbeat_interval_ms=max(heartbeat_ms, 1),
            snapshot_entries=sys.maxsize,  # ``CompactionSchedule`` decides
            history_snapshots=0,
            strict_reconfig_check=False,
            feature_level=code_version,
            oldest_feature_level=code_version,
            command_bytes_max=COMMAND_BYTES_LIMIT,
            log_bytes_max=0,
            shared_port=network,
            policy=SyncObjPolicy(conf, directory, self.guard, self._is_voter),
        )

    def _is_voter(self, node: NodeId) -> bool:
        return self.member.driver.core.configuration.is_voter(node)
