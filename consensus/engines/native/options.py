"""The keyword arguments of ``NativeEngine``: their types, defaults and checks."""

from __future__ import annotations

import ssl
from collections.abc import Mapping
from pathlib import Path
from typing import Final, TypedDict

from consensus.engine import COMMAND_BYTES_LIMIT, COMMAND_BYTES_MAX
from consensus.engines.native import priority
from consensus.engines.native.capabilities import FEATURE_LEVEL
from consensus.engines.native.config import DriverConfig, EngineConfig
from consensus.engines.native.membership.limits import check_founders
from consensus.engines.native.policy import MemberPolicy
from consensus.engines.replay_cost import SNAPSHOT_ENTRIES
from consensus.errors import ConfigError
from consensus.raft.config import CoreConfig
from consensus.raft.configuration import Configuration
from consensus.storage.directory import stored_group
from consensus.transport.dialling import check_address
from consensus.transport.handshake import TransportConfig
from consensus.transport.network import PeerNetwork, SharedPort
from consensus.types import NodeId

ELECTION_HEARTBEATS_MIN: Final = 5
"""Shortest election timeout in heartbeats, as in etcd: a lost heartbeat causes no election."""

LEADER_PRIORITY_MAX: Final = 1000


class MemberOptions(TypedDict, total=False):
    """The optional settings of a member.

    Args:
        cluster: the cluster's name; members and data of other clusters are refused. By default
            the name in the directory, or "raftyard".
        origin: tells new groups of one cluster name apart: members of different origins refuse each
            other. None: the founding members' ids, and data of other founders are refused.
        election_timeout_ms: a follower that hears nothing from a leader starts an election after a
            random time between this value and twice this value. Raise it on slow networks.
        heartbeat_interval_ms: how often the leader sends heartbeats, and members check timeouts.
        leader_priority: the leadership moves to the voter with the highest number that keeps up
            with the log. Any voter can still be elected, also with the default of 0.
        snapshot_entries: number of applied commands after which the log is compacted. Unless it
            is above the default, costly commands cause an earlier snapshot.
        history_snapshots: number of earlier snapshots that stay on disk with the log since then,
            for inspection and repair; see docs/library/INSPECTION.md.
        dial: replaces peers' addresses when connecting to them, for proxies.
        listen: "host:port" to listen on, if it differs from this member's address.
        contexts: the application's data about the founding members, the same on all of them.
        pre_vote: ask the other members before an election whether it can be won.
        strict_reconfig_check: refuse changes that depend on members which have not started.
        learners_max: number of learners that the group may have; the leader's setting applies.
            By default a ``Replica`` limits only the number of members.
        force_new_cluster: continue as the only member with all entries of this member's log,
            committed or not. For the last member of a group that lost its majority for good.
            A ``Replica`` and ``raftyard serve`` ignore it if it was also set at the last start, if
            the directory is new or was just restored, if a majority answers, or if another member
            has continued without this member. A ``NativeEngine`` of your own acts at every start.
        bootstrap: whether a member with an empty directory may found a group. With False it
            refuses to start unless it joins one, so that a lost disk cannot become a second group.
        feature_level: the features that this member's program supports (see ``Node.propose``).
        oldest_feature_level: the feature level of the oldest release in the group; assumed of
            members that have not connected yet.
        tls_server: TLS for incoming connections of members; None for plain TCP.
        tls_client: TLS for outgoing connections; all members use TLS, or none.
        command_bytes_max: length of the longest command that this member proposes, at most
            128 MiB. Above the default, election timeouts must be longer too.
        network: for members with several addresses or unix sockets, or only some with TLS;
            replaces ``listen`` and ``dial``.
        log_bytes_max: size above which the log, which is also in memory, is compacted before it has
            ``snapshot_entries`` commands; 0 for no limit. The log may have twice this size while
            a member receives a snapshot, and the size of the last snapshot file in addition.
        shared_port: makes and accepts the connections, if the port also serves other protocols.
    """

    cluster: str
    origin: str | None
    election_timeout_ms: int
    heartbeat_interval_ms: int
    leader_priority: int
    snapshot_entries: int
    history_snapshots: int
    dial: Mapping[str, str] | None
    listen: str | None
    contexts: Mapping[NodeId, bytes] | None
    pre_vote: bool
    strict_reconfig_check: bool
    learners_max: int
    force_new_cluster: bool
    bootstrap: bool
    feature_level: int
    oldest_feature_level: int
    tls_server: ssl.SSLContext | None
    tls_client: ssl.SSLContext | None
    command_bytes_max: int
    network: PeerNetwork | None
    log_bytes_max: int
    shared_port: SharedPort | None


class EngineOptions(MemberOptions, total=False):
    """The optional arguments of ``NativeEngine``: those of ``MemberOptions``, and one more.

    Args:
        join: start without members, and learn them from the leader of an existing group.
    """

    join: bool


DEFAULTS: Final = EngineOptions(
    cluster="raftyard",
    origin=None,
    election_timeout_ms=1000,
    heartbeat_interval_ms=100,
    leader_priority=0,
    snapshot_entries=SNAPSHOT_ENTRIES,
    history_snapshots=1,
    dial=None,
    listen=None,
    join=False,
    contexts=None,
    pre_vote=True,
    strict_reconfig_check=True,
    learners_max=1,
    force_new_cluster=False,
    bootstrap=True,
    feature_level=FEATURE_LEVEL,
    oldest_feature_level=0,
    tls_server=None,
    tls_client=None,
    command_bytes_max=COMMAND_BYTES_MAX,
    network=None,
    log_bytes_max=64 * 1024 * 1024,
    shared_port=None,
)


def engine_config(
    node_id: NodeId,
    members: Mapping[NodeId, str],
    directory: Path,
    given: EngineOptions,
    policy: MemberPolicy,
) -> EngineConfig:
    """Check the arguments of ``NativeEngine``, and derive the settings of its parts."""
    if unknown := given.keys() - DEFAULTS.keys():
        raise TypeError(
            f"NativeEngine got an unexpected keyword argument {min(unknown)!r}; "
            f"its options are {', '.join(sorted(DEFAULTS))}"
        )
    options = DEFAULTS | given
    if stored := stored_group(directory):  # another host may have written the directory
        options["cluster"] = given.get("cluster", stored.cluster)
        if options["origin"] is None and stored.is_restored:
            options["origin"] = stored.origin
    if node_id not in members:
        raise ConfigError(f"{node_id!r} is not among the members: {', '.join(members)}")
    listen = options["listen"] or members[node_id]
    for address in (*members.values(), listen):
        check_address(address)
    check_founders(options["cluster"], members, options["contexts"] or {})
    _check_numbers(options)
    join, origin = options["join"], options["origin"]
    founders = "" if join or origin is not None else ", ".join(sorted(members))
    tick_ms = options["heartbeat_interval_ms"]
    core = CoreConfig(
        node_id=node_id,
        election_timeout_ticks=options["election_timeout_ms"] // tick_ms,
        pre_vote=options["pre_vote"],
        learners_max=options["learners_max"],
        strict_reconfig_check=options["strict_reconfig_check"],
        early_elections=True,
        reusable_ids=policy.reusable_ids,
        quorum_timeout_ticks=policy.quorum_timeout_s * 1000 / tick_ms,
    )
    return EngineConfig(
        driver=DriverConfig(
            core=core,
            bootstrap=Configuration()
            if join
            else Configuration.initial(members, options["contexts"]),
            snapshot_entries=options["snapshot_entries"],
            catch_up_entries=min(policy.catch_up_entries, options["snapshot_entries"]),
            log_bytes_max=options["log_bytes_max"],
            history_snapshots=options["history_snapshots"],
            force_new_cluster=options["force_new_cluster"],
            fixed_members=policy.fixed_members,
            sends_state=policy.sends_state,
            leader_priority=options["leader_priority"],
            hold_ticks=priority.HOLD_S * 1000 / tick_ms,
        ),
        transport=TransportConfig(
            node_id=node_id,
            cluster=options["cluster"],
            listen=listen,
            address=members[node_id],
            feature_level=options["feature_level"],
            tls_server=options["tls_server"],
            tls_client=options["tls_client"],
            network=options["network"],
            shared_port=options["shared_port"],
            election_timeout_s=options["election_timeout_ms"] / 1000,
        ),
        directory=directory,
        member_directory=policy.member_directory(directory),
        addresses=dict(members),
        dial=dict(options["dial"] or {}),
        founders=founders,
        origin="" if join else origin or founders,
        may_found=options["bootstrap"],
        tick_s=tick_ms / 1000,
        oldest_feature_level=options["oldest_feature_level"],
        command_bytes_max=options["command_bytes_max"],
    )


def _check_numbers(options: EngineOptions) -> None:
    heartbeat_ms, election_ms = options["heartbeat_interval_ms"], options["election_timeout_ms"]
    if heartbeat_ms < 1:
        raise ConfigError(f"heartbeat interval {heartbeat_ms} ms must be at least 1")
    if election_ms < ELECTION_HEARTBEATS_MIN * heartbeat_ms:
        raise ConfigError(
            f"election timeout {election_ms} ms must be at least "
            f"{ELECTION_HEARTBEATS_MIN} times the heartbeat interval ({heartbeat_ms} ms)"
        )
    if (
        type(given := options["leader_priority"]) is not int
        or not 0 <= given <= LEADER_PRIORITY_MAX
    ):
        raise ConfigError(
            f"the leader priority is {given!r}; it must be a whole number from 0 to "
            f"{LEADER_PRIORITY_MAX}. To avoid a member, give the others a higher priority"
        )
    if (entries := options["snapshot_entries"]) < 1:
        raise ConfigError(f"snapshot_entries is {entries}; it must be at least 1")
    if (snapshots := options["history_snapshots"]) < 0:
        raise ConfigError(f"history_snapshots is {snapshots}; it must be at least 0")
    if (size := options["log_bytes_max"]) < 0:
        raise ConfigError(f"log_bytes_max is {size}; it must be at least 0")
    if not 1 <= (size := options["command_bytes_max"]) <= COMMAND_BYTES_LIMIT:
        raise ConfigError(
            f"command_bytes_max is {size}; it must be from 1 to {COMMAND_BYTES_LIMIT}"
        )
