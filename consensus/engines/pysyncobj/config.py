"""Configuration of one member and of its peers' addresses."""

from __future__ import annotations

import hashlib
import ipaddress
from collections.abc import Iterable
from typing import Final

import attrs
from pysyncobj.node import TCPNode

from consensus.errors import ConfigError
from consensus.quorum import is_quorum
from consensus.runtime.net.addresses import split_address
from consensus.runtime.net.resolver import known_addresses
from consensus.runtime.security.secret import secret_bytes
from consensus.types import NodeId

GROUP_ID: Final = 0


class PeerNode(TCPNode):  # type: ignore[misc]
    """A member, identified by its address; ``dial`` is where to connect instead (a proxy)."""

    def __init__(self, name: NodeId, address: str, dial: str | None = None) -> None:
        super().__init__(address)
        self.name = name
        self.dial_address = dial or address
        self._dial_host, self._dial_port = split_address(self.dial_address)
        self._attempts = 0
        self._hash = hash(address)  # computed once: nodes are keys in every table

    def __hash__(self) -> int:
        return self._hash

    @property
    def ip(self) -> str | None:
        """The IP address for the next attempt to connect; None while none is known."""
        addresses = sorted(known_addresses(self._dial_host))
        self._attempts += 1
        return addresses[self._attempts % len(addresses)] if addresses else None

    @property
    def port(self) -> int:
        return self._dial_port


@attrs.frozen(slots=True)
class MemberConfig:
    """Configuration of one member. The longest election timeout is twice ``election_s``."""

    node: PeerNode
    peers: tuple[PeerNode, ...]
    listen: str
    election_s: float
    heartbeat_s: float
    password: str | None
    snapshot_entries: int

    @property
    def election_max_s(self) -> float:
        return 2 * self.election_s

    @property
    def names(self) -> tuple[str, ...]:
        """Names of all members, this one first."""
        return tuple(node.name for node in (self.node, *self.peers))

    @property
    def cluster_digest(self) -> str:
        """Identifies the cluster in the handshake between members."""
        text = f"{GROUP_ID}\n" + "\n".join(sorted(self.names))
        return hashlib.sha256(text.encode()).hexdigest()[:16]

    def is_majority(self, peers: int) -> bool:
        """Return whether this member and ``peers`` others are a majority of the group."""
        return is_quorum(peers + 1, len(self.peers) + 1)


def check_addresses(addresses: Iterable[str], password: str | None) -> None:
    """Raise ``ConfigError`` for invalid addresses or passwords, and for other hosts without one."""
    for address in addresses:
        host, _ = split_address(address)
        if password is None and not _is_loopback(host):
            raise ConfigError(
                f"peer address {address} is not on the loopback interface, and there is no peer "
                "password, so anyone could use the peer port. Give every member the same password "
                "(--peer-password-file)"
            )
    if password is not None:
        try:
            secret_bytes(password)
        except ConfigError as error:
            raise ConfigError(f"peer password: {error}. Change it on all members at once") from None


def _is_loopback(host: str) -> bool:
    if host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False
