"""NativeEngine: a member of a replicated group on this project's own Raft implementation."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from consensus.engine import (
    COMMAND_BYTES_LIMIT,
    COMMAND_BYTES_MAX,
    Capabilities,
    Engine,
    EngineHost,
)
from consensus.engines.native.capabilities import CAPABILITIES, FEATURE_LEVEL
from consensus.engines.native.config import EngineConfig
from consensus.engines.native.driver import CATCH_UP_ENTRIES
from consensus.engines.native.member import RunningMember
from consensus.engines.native.membership.limits import check_founders
from consensus.engines.native.startup.bootstrap import LOG_FILES, directory_identity
from consensus.engines.native.startup.repair import repair_instructions
from consensus.errors import ConfigError, ProposalDropped, Stopped, Unsupported
from consensus.raft.config import CoreConfig
from consensus.raft.configuration import Configuration
from consensus.runtime import forksafety
from consensus.runtime.stats import EngineStats
from consensus.storage.directory import DataDirectory
from consensus.transport import wire_pb2 as wire
from consensus.transport.dialling import check_address
from consensus.transport.handshake import TransportConfig
from consensus.transport.network import PeerNetwork
from consensus.transport.streams import SnapshotSink
from consensus.types import EngineStatus, MemberChange, NodeId, Proposal, Role

ELECTION_HEARTBEATS_MIN: Final = 5
"""Shortest election timeout in heartbeats, as in etcd: a lost heartbeat causes no election."""


class NativeEngine(Engine):
    """One member of a replicated group.

    Args:
        node_id: this member's id, one of ``members``.
        members: id to "host:port" of the founding members, the same on all of them and at every
            start. With ``join``: of any known members. Later changes of members are in the log.
        directory: holds the log and the snapshots.
        cluster: the cluster's name; members and data of other clusters are refused.
        origin: tells new groups of one cluster name apart: members of different origins refuse each
            other. None: the founding members' ids, and data of other founders are refused.
        election_timeout_ms: a follower campaigns after one to two times this without a leader.
        heartbeat_interval_ms: the interval of heartbeats, and the length of a tick.
        snapshot_entries: number of applied commands after which the log is compacted.
        dial: replaces peers' addresses when connecting to them, for proxies.
        listen: "host:port" to listen on, if it differs from this member's address.
        join: start without members, and learn them from the leader of an existing group.
        contexts: the application's data about the founding members, the same on all of them.
        pre_vote: ask the other members before an election whether it can be won.
        strict_reconfig_check: refuse changes that depend on members which have not started.
        learners_max: number of learners that the group may have; the leader's setting applies.
        force_new_cluster: continue as the only member with all entries of this member's log,
            committed or not. For the last member of a group that lost its majority for good.
        feature_level: the features that this member's program supports (see ``Node.propose``).
        oldest_feature_level: the feature level of the oldest release in the group; assumed of
            members that have not connected yet.
        tls_server: TLS for incoming connections of members; None for plain TCP.
        tls_client: TLS for outgoing connections; all members use TLS, or none.
        command_bytes_max: length of the longest command that this member proposes, at most
            ``COMMAND_BYTES_LIMIT``. Above the default, election timeouts must be longer too.
        network: for members with several addresses or unix sockets, or only some with TLS;
            replaces ``listen`` and ``dial``.
        log_bytes_max: size above which the log, which is also in memory, is compacted before it has
            ``snapshot_entries`` commands; 0 for no limit. It is exceeded while a member receives a
            snapshot and needs the entries after it.

    Raises:
        ConfigError: ``node_id`` is not among the members, or a value is invalid.
    """

    def __init__(
        self,
        node_id: NodeId,
        members: Mapping[NodeId, str],
        directory: Path | str,
        *,
        cluster: str = "raftyard",
        origin: str | None = None,
        election_timeout_ms: int = 1000,
        heartbeat_interval_ms: int = 100,
        snapshot_entries: int = 10_000,
        dial: Mapping[str, str] | None = None,
        listen: str | None = None,
        join: bool = False,
        contexts: Mapping[NodeId, bytes] | None = None,
        pre_vote: bool = True,
        strict_reconfig_check: bool = True,
        learners_max: int = 1,
        force_new_cluster: bool = False,
        feature_level: int = FEATURE_LEVEL,
        oldest_feature_level: int = 0,
        tls_server: ssl.SSLContext | None = None,
        tls_client: ssl.SSLContext | None = None,
        command_bytes_max: int = COMMAND_BYTES_MAX,
        network: PeerNetwork | None = None,
        log_bytes_max: int = 0,
    ) -> None:
        if node_id not in members:
            raise ConfigError(f"{node_id!r} is not among the members: {', '.join(members)}")
        for address in (*members.values(), listen or members[node_id]):
            check_address(address)
        check_founders(cluster, members, contexts or {})
        if heartbeat_interval_ms < 1:
            raise ConfigError(f"heartbeat interval {heartbeat_interval_ms} ms must be at least 1")
        if election_timeout_ms < ELECTION_HEARTBEATS_MIN * heartbeat_interval_ms:
            raise ConfigError(
                f"election timeout {election_timeout_ms} ms must be at least "
                f"{ELECTION_HEARTBEATS_MIN} times the heartbeat interval "
                f"({heartbeat_interval_ms} ms)"
            )
        if snapshot_entries < 1:
            raise ConfigError(f"snapshot_entries is {snapshot_entries}; it must be at least 1")
        if log_bytes_max < 0:
            raise ConfigError(f"log_bytes_max is {log_bytes_max}; it must be at least 0")
        if not 1 <= command_bytes_max <= COMMAND_BYTES_LIMIT:
            raise ConfigError(
                f"command_bytes_max is {command_bytes_max}; it must be from 1 to "
                f"{COMMAND_BYTES_LIMIT}"
            )
        self._command_bytes_max = command_bytes_max
        self.data_directory = Path(directory)
        founders = "" if join or origin is not None else ", ".join(sorted(members))
        self._config = EngineConfig(
            core=CoreConfig(
                node_id=node_id,
                election_timeout_ticks=election_timeout_ms // heartbeat_interval_ms,
                pre_vote=pre_vote,
                learners_max=learners_max,
                strict_reconfig_check=strict_reconfig_check,
                early_elections=True,
            ),
            transport=TransportConfig(
                node_id=node_id,
                cluster=cluster,
                listen=listen or members[node_id],
                address=members[node_id],
                feature_level=feature_level,
                tls_server=tls_server,
                tls_client=tls_client,
                network=network,
            ),
            bootstrap=Configuration() if join else Configuration.initial(members, contexts),
            directory=self.data_directory,
            addresses=dict(members),
            dial=dict(dial or {}),
            founders=founders,
            origin="" if join else origin or founders,
            tick_s=heartbeat_interval_ms / 1000,
            snapshot_entries=snapshot_entries,
            catch_up_entries=min(CATCH_UP_ENTRIES, snapshot_entries),
            oldest_feature_level=oldest_feature_level,
            force_new_cluster=force_new_cluster,
            log_bytes_max=log_bytes_max,
        )
        self._data: DataDirectory | None = None
        self._member: RunningMember | None = None

    @property
    def capabilities(self) -> Capabilities:
        return CAPABILITIES

    @property
    def node_id(self) -> NodeId:
        return self._config.node_id

    @property
    def command_bytes_max(self) -> int:
        return self._command_bytes_max

    async def start(self, host: EngineHost) -> None:
        """Lock the data directory, open the log, restore the state machine, and join the group."""
        forksafety.detach_children(asyncio.get_running_loop())
        try:
            self._data = self._open_directory()
            self._member = self._open_member(self._data, host)
            await self._member.start()
        except BaseException:
            await self.stop()
            raise

    async def stop(self) -> None:
        """Stop the member, and unlock its data directory."""
        if self._member is not None:
            await self._member.stop()
        if self._data is not None:
            self._data.close()
            self._data = None

    def propose(self, proposals: Sequence[Proposal]) -> None:
        """Pass proposals to the driver; all of this turn of the loop share a write."""
        member = self._member
        if member is not None and not member.driver.closed:
            member.driver.submit(proposals)
            member.wake()

    async def read_index(self, timeout_s: float) -> int:
        """Confirm a read with a round of heartbeats; repeat it while the leader changes."""
        return await self._running().reads.read_index(timeout_s)

    async def ask_leader(self, request: bytes, timeout_s: float) -> bytes:
        """Ask the leader, which first confirms its leadership with a round of heartbeats."""
        return await self._running().leader_requests.ask(request, timeout_s)

    def status(self) -> EngineStatus:
        """Return the current status, or the last one of a member that has halted."""
        return self._started().status()

    async def watch_status(self) -> AsyncIterator[EngineStatus]:
        member = self._started()
        while not member.driver.closed:
            changed = member.status_changed
            yield member.status()
            await changed.wait()

    def distrust(self, reason: str) -> None:
        """Let the next start rebuild the state machine from the other members."""
        if len(self._running().driver.core.configuration.all_voters) == 1:
            raise Unsupported(repair_instructions(self._config.directory, alone=True))
        if self._data is not None:
            self._data.set_rebuild_reason(reason)

    def supports_tagged_values(self) -> bool:
        if self._member is None:
            return True
        known = self._member.transport.reads_tagged_values
        return all(known.get(member.id, True) for member in self._member.peers.members)

    def stats(self) -> EngineStats:
        return EngineStats() if self._member is None else self._member.stats()

    def start_first_election(self) -> None:
        """Let the first voter of a new group campaign without waiting for an election timeout."""
        member = self._running()
        core = member.driver.core
        if core.term == 0 and min(core.configuration.voters, default=None) == self.node_id:
            core.campaign()
            member.wake()

    def compact(self) -> None:
        if self._member is not None and not self._member.driver.closed:
            self._member.background.compact()

    async def change_membership(self, changes: Sequence[MemberChange], timeout_s: float) -> None:
        await self._running().changes.change(changes, timeout_s)

    async def transfer_leadership(self, target: NodeId, timeout_s: float) -> None:
        """Transfer leadership, and wait until ``target`` leads or has certainly failed to."""
        member = self._running()
        member.driver.transfer_leadership(target)
        member.wake()
        failed = f"{target} did not take over leadership"
        try:
            async with asyncio.timeout(timeout_s):
                async for status in self.watch_status():
                    if status.leader == target:
                        return
                    if status.role is Role.LEADER:
                        if member.driver.core.transfer_target != target:
                            raise ProposalDropped(f"{failed}: it was not elected in time")
                    elif status.leader is not None:
                        raise ProposalDropped(f"{failed}: {status.leader} was elected instead")
        except TimeoutError:
            raise ProposalDropped(f"{failed} in {timeout_s:g} s") from None
        raise Stopped("the engine was stopped")

    # These three were public in release 0.1.0.

    def received(self, sender: NodeId, envelope: wire.Envelope) -> None:
        self._running().received(sender, envelope)

    def peer_gone(self, peer: NodeId) -> None:
        self._running().peer_gone(peer)

    def snapshot_incoming(self, sender: NodeId, term: int, header: wire.Snapshot) -> SnapshotSink:
        return self._running().snapshot_incoming(sender, term, header)

    def _open_directory(self) -> DataDirectory:
        config = self._config
        identity = directory_identity(config.transport.cluster, config.node_id)
        return DataDirectory(config.directory, identity, data=LOG_FILES)

    def _open_member(self, data: DataDirectory, host: EngineHost) -> RunningMember:
        return RunningMember(self._config, data, host)

    def _started(self) -> RunningMember:
        if self._member is None:
            raise Stopped("the engine was not started")
        return self._member

    def _running(self) -> RunningMember:
        member = self._started()
        if member.driver.closed:
            raise Stopped("the engine was stopped")
        return member
