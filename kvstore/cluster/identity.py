"""IDs of members and clusters, computed as in etcd.

The ID of a member is the first 8 bytes of the SHA-1 of its sorted peer URLs, the cluster token and,
if it was added to a running cluster, the time. The ID of a cluster is computed in the same way from
the IDs of its initial members.

Engines use the ID of a member in hexadecimal as its node ID. A name would not do: it is unknown
when a member is added, and need not be unique.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Mapping, Sequence

import attrs

from consensus.types import NodeId
from kvstore.flags.urls import Url


def _hash(data: bytes) -> int:
    return int.from_bytes(hashlib.sha1(data, usedforsecurity=False).digest()[:8], "big")


def member_id(peer_urls: Iterable[str], token: str, added_s: int | None = None) -> int:
    """Return a member's ID; ``added_s``: Unix time of its addition to a running cluster."""
    added = "" if added_s is None else str(added_s)
    return _hash(("".join(sorted(peer_urls)) + token + added).encode())


def compute_cluster_id(member_ids: Iterable[int]) -> int:
    """Return the ID of a cluster with these initial members."""
    return _hash(b"".join(id.to_bytes(8, "big") for id in sorted(member_ids)))


def to_node_id(member_id: int) -> NodeId:
    """Return the node ID that engines use for a member."""
    return f"{member_id:x}"


def to_member_id(node_id: NodeId | None) -> int:
    """Return the member ID of a node; 0 for None, as in etcd."""
    return 0 if node_id is None else int(node_id, 16)


@attrs.frozen(slots=True)
class InitialMember:
    """A member in ``--initial-cluster``."""

    id: int
    name: str
    peer_urls: tuple[str, ...]
    address: str


@attrs.frozen(slots=True)
class Identity:
    """The IDs of this member and its cluster, and the members in ``--initial-cluster``."""

    cluster_id: int
    member_id: int
    name: str
    initial_members: Mapping[int, InitialMember]
    joined: bool = False
    """Whether the IDs do not follow from the settings, as for a member that was added later."""

    @property
    def node_id(self) -> NodeId:
        """The node ID of this member."""
        return to_node_id(self.member_id)

    @property
    def addresses(self) -> dict[NodeId, str]:
        """The peer address of each initial member."""
        return {to_node_id(each.id): each.address for each in self.initial_members.values()}

    @property
    def contexts(self) -> dict[NodeId, bytes]:
        """The context of each initial member in the engine's configuration."""
        return {
            to_node_id(each.id): encode_context(self.cluster_id, each.peer_urls)
            for each in self.initial_members.values()
        }


def compute_identity(
    initial_cluster: Mapping[str, Sequence[Url]], name: str, token: str
) -> Identity:
    """Return the identity of an initial member."""
    members = {}
    for member, urls in initial_cluster.items():
        texts = tuple(sorted(url.text for url in urls))
        id = member_id(texts, token)
        members[id] = InitialMember(id, member, texts, urls[0].peer_address)
        if member == name:
            own_id = id
    return Identity(compute_cluster_id(members), own_id, name, members)


def encode_context(cluster_id: int, peer_urls: Iterable[str]) -> bytes:
    """Return a member's context in the engine's configuration.

    A joining member gets the cluster ID from it.
    """
    fields = {"cluster_id": f"{cluster_id:x}", "peer_urls": sorted(peer_urls)}
    return json.dumps(fields, sort_keys=True).encode()


def decode_context(context: bytes) -> tuple[int, tuple[str, ...]]:
    """Return the cluster ID and the peer URLs of a member."""
    fields = json.loads(context)
    return int(fields["cluster_id"], 16), tuple(fields["peer_urls"])
