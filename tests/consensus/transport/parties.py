"""Transports that record the messages that they receive."""

from __future__ import annotations

import asyncio

from consensus.transport import wire_pb2 as wire
from consensus.transport.handshake import TransportConfig
from consensus.transport.streams import SnapshotSink
from consensus.transport.tcp import TcpTransport
from consensus.types import Member, NodeId
from tests.waiting import wait_until

PATIENCE_S = 30.0
TURNS = 20
"""Turns of the loop that are enough to accept all pending connections."""


class Party:
    """One member's transport and its received messages."""

    members: tuple[Member, ...] = ()
    leader = None

    def __init__(self, config: TransportConfig) -> None:
        self.heard: list[tuple[str, int]] = []
        self.transport = TcpTransport(config, self)
        self.peers = self

    def received(self, sender: NodeId, envelope: wire.Envelope) -> None:
        self.heard.append((sender, envelope.term))

    def peer_gone(self, peer: NodeId) -> None:
        self.heard.append((peer, -1))

    def snapshot_incoming(self, sender: NodeId, term: int, header: wire.Snapshot) -> SnapshotSink:
        raise AssertionError("nobody sends one")

    def was_removed(self, sender: NodeId) -> bool:
        return False

    def directory_id(self, node: NodeId) -> str:
        return ""

    def check_directory_id(self, sender: NodeId, mark: str, noted: str, joining: bool) -> str:
        return ""

    def peer_introduced(self, sender: NodeId, address: str, feature_level: int) -> None: ...

    def peer_connected(self, peer: NodeId) -> None: ...

    def removal_reported(self, peer: NodeId, reason: str) -> None: ...


async def dials_over(running: list[Party]) -> None:
    """Stop all outgoing connections, and wait until they are closed.

    asyncio forgets a connection that it accepts in the very turn in which its server is closed, and
    the garbage collector complains of it in whichever test runs by then.
    """
    for party in running:
        for peer in list(party.transport._peers):
            party.transport.remove_peer(peer)
    for _ in range(TURNS):
        await asyncio.sleep(0)
    acceptors = [acceptor for party in running for acceptor in party.transport._acceptors]
    await wait_until(
        lambda: not any(acceptor._starting for acceptor in acceptors),
        PATIENCE_S,
        "no handshake is left",
    )


def party(name: str, port: int) -> Party:
    return Party(TransportConfig(node_id=name, cluster="c", listen=f"127.0.0.1:{port}"))
