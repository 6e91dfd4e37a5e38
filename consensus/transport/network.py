"""Where a member listens and how it reaches others, if one "host:port" each is not enough."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Sequence
from typing import Protocol

import attrs

from consensus.types import Member, NodeId


@attrs.frozen(slots=True)
class Endpoint:
    """An address, "host:port" or "unix://PATH", and whether connections to it use TLS."""

    address: str
    tls: bool


class PeerNetwork(Protocol):
    """The endpoints of a group's members. TLS endpoints use the contexts of the transport."""

    def listen(self) -> Sequence[tuple[socket.socket, bool]]:
        """Return listening sockets, and whether each uses TLS. The transport closes them."""

    def endpoints(self, peer: Member) -> Sequence[Endpoint]:
        """Return one or more endpoints of a peer, in the order in which to try them.

        The peer has no context if it is not in this member's configuration yet.
        """

    async def refusal(self, host: str, certificate: bytes) -> str:
        """Return why an IP address may not use a verified certificate (DER); empty if it may."""

    def dialled(self, peer: NodeId, failure: str) -> None:
        """An attempt to connect has ended; ``failure`` is the reason, or empty after a success."""


class SharedPort(Protocol):
    """Opens and accepts a member's connections on a port that also serves other protocols."""

    async def connect_peer(self, address: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Connect to a member; raise ``OSError`` if that fails or takes too long."""

    def accept_peers(
        self, accepted: Callable[[asyncio.StreamReader, asyncio.StreamWriter], None]
    ) -> None:
        """Pass incoming connections of members to ``accepted`` from now on."""
