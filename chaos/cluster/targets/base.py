"""Interface between the cluster and the server that it runs."""

from __future__ import annotations

import abc
import enum
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Protocol

import attrs

from chaos.cluster.rpc import MemberClient, MemberStatus
from consensus import __version__
from consensus.runtime.addresses import split_address
from consensus.transport.peerdial import PEER_DIAL_VARIABLE


class Api(enum.Enum):
    """The API of a target; a workload runs on targets with its API."""

    KV = "kv"
    """etcd's v3 API: kvstore and etcd."""

    MACHINE = "machine"
    """The client API of ``raftyard serve``."""


class Feature(enum.Enum):
    """What a target and its cluster can offer, and faults and workloads may want."""

    TOXID = "toxid as the proxy server"
    FRAMES = "peer connections whose messages toxid can parse (the native engine)"
    LOSSY_DISK = "lossy disks (FUSE)"
    FAILPOINTS = "members with failpoints (the native engine)"
    CLOCK = "members with an adjustable clock (kvstore, raftyard serve)"
    ADMIN = "members with etcd's Maintenance API"
    TRANSFER = "members with etcd's MoveLeader"
    MEMBERSHIP = "membership changes (kvstore on the native engine, etcd)"
    HOSTS = "members in network namespaces (the native engine, etcd)"
    WORKERS = "kvstore with worker processes (--workers 2)"


class Control(Protocol):
    """A client of one member that uses no proxied link. Calls raise ``CallFailed``."""

    address: str

    async def status(self) -> MemberStatus:
        """Return the member's own view of the group."""

    async def probe(self, timeout_s: float | None = None) -> None:
        """Make a linearizable read, to test whether the member serves."""

    async def close(self) -> None:
        """Close the connection."""


@attrs.frozen(slots=True)
class MemberAddresses:
    """The "host:port" on which a member is reached by its peers, and by clients."""

    peer: str
    client: str
    on_host: bool = False
    """Whether the member has its own host, whose name is in ``peer``."""

    @property
    def listen(self) -> str:
        return f"0.0.0.0:{split_address(self.peer)[1]}" if self.on_host else self.peer


@attrs.frozen(slots=True)
class Layout:
    """What a target needs to start one member.

    Args:
        group: the group's members when this member first starts.
        members: addresses by name, including members that may join later.
        dial: (source, target) to the "host:port" on which source reaches target.
        joins: whether the member joins an existing group.
    """

    directory: Path
    heartbeat_ms: int
    election_ms: int
    snapshot_count: int
    group: tuple[str, ...]
    members: Mapping[str, MemberAddresses] = attrs.field(factory=dict)
    dial: Mapping[tuple[str, str], str] = attrs.field(factory=dict)
    joins: bool = False

    def proxies_of(self, member: str) -> dict[str, str]:
        """Return where a member must connect to, by the address of each peer."""
        return {
            self.members[target].peer: address
            for (source, target), address in self.dial.items()
            if source == member
        }

    def data_directory(self, member: str) -> Path:
        return self.directory / "data" / member


@attrs.frozen(slots=True)
class Launch:
    """A command line and additions to the environment."""

    command: tuple[str, ...]
    environment: Mapping[str, str] = attrs.field(factory=dict)


class TargetUnavailable(Exception):
    """This target cannot run here; the text says what is missing and how to get it."""


class Target(abc.ABC):
    """A kind of server that can be tested."""

    name: str
    """Its name in histories. For kvstore and etcd, it is the value of ``chaos run --target``."""

    engine: str
    """Replication engine, a key of ``chaos.checkers.expectations.DECLARATIONS``."""

    api: Api = Api.KV
    """The API that its members serve. Only workloads with the same ``api`` can run on it."""

    machine: str = ""
    """State machine that it serves, "module:Machine", for ``Api.MACHINE``."""

    @property
    def run_options(self) -> str:
        """The options of ``chaos run`` that select this target."""
        return f"--target {self.name}"

    @property
    def settings(self) -> dict[str, Any]:
        """The keyword arguments of ``target_of`` that select this target, for the history."""
        return {}

    words = property(lambda self: self.run_options)  # its former name
    """The same as ``run_options``."""

    @property
    def provides(self) -> frozenset[Feature]:
        """The features that faults and workloads can use."""
        features = set()
        if self.engine != "etcd":
            features.add(Feature.CLOCK)
        if self.engine == "native":
            features |= {Feature.FRAMES, Feature.FAILPOINTS}
        if self.engine in ("native", "etcd"):
            features.add(Feature.HOSTS)
        if self.api is Api.KV:
            features.add(Feature.ADMIN)
            if self.engine in ("native", "etcd"):
                features |= {Feature.TRANSFER, Feature.MEMBERSHIP}
        return frozenset(features)

    def control(self, address: str, timeout_s: float) -> Control:
        """Return a client of the member with this client address."""
        return MemberClient(address, timeout_s)

    @abc.abstractmethod
    def check(self) -> None:
        """Check that the target can run here.

        Raises:
            TargetUnavailable: something is missing.
        """

    def link_address(self, source: str, target: str, number: int, peer: str) -> str:
        """Return the "host:port" on which the proxy of a link listens (port 0: any free port).

        Args:
            number: position of the source in the cluster, from 1.
            peer: peer address of the target.
        """
        return "127.0.0.1:0"

    def peer_url(self, member: str, layout: Layout) -> str:
        """Return the URL that identifies a member in the group."""
        return f"http://{layout.members[member].peer}"

    @abc.abstractmethod
    def launch(self, member: str, layout: Layout) -> Launch:
        """Return the command that starts or restarts a member."""

    def version(self) -> str:
        """Return the server's version, for the header of the history."""
        return __version__

    def server_options(self, member: str, layout: Layout) -> tuple[str, ...]:
        """Return the options that etcd, kvstore and ``raftyard serve`` have in common."""
        own = layout.members[member]
        cluster = ",".join(f"{name}={self.peer_url(name, layout)}" for name in layout.group)
        return (
            *("--name", member),
            *("--data-dir", str(layout.data_directory(member))),
            *("--listen-peer-urls", f"http://{own.listen}"),
            *("--listen-client-urls", f"http://{own.client}"),
            *("--initial-cluster", cluster),
            *("--heartbeat-interval", str(layout.heartbeat_ms)),
            *("--election-timeout", str(layout.election_ms)),
        )

    def etcd_options(self, member: str, layout: Layout) -> tuple[str, ...]:
        """Return the options that etcd and kvstore have in common."""
        return (
            *self.server_options(member, layout),
            *("--initial-advertise-peer-urls", self.peer_url(member, layout)),
            *("--advertise-client-urls", f"http://{layout.members[member].client}"),
            *("--initial-cluster-state", "existing" if layout.joins else "new"),
            *("--initial-cluster-token", "chaos"),
            *("--snapshot-count", str(layout.snapshot_count)),
        )


def dial_environment(member: str, layout: Layout) -> dict[str, str]:
    """Return the variable that makes a kvstore or ``raftyard`` member use its own links."""
    return {PEER_DIAL_VARIABLE: ",".join(map("=".join, layout.proxies_of(member).items()))}
