"""The beginning of a link: refuses other clusters and old releases, and logs why there is none."""

from __future__ import annotations

import asyncio
from typing import Final

from consensus import __version__
from consensus.engines.pysyncobj.append_entries import Message
from consensus.engines.pysyncobj.config import MemberConfig, PeerNode
from consensus.runtime.logs import get_logger
from consensus.runtime.releases import OLDEST_RELEASE
from consensus.transport.dialling import (
    DIAL_TIMEOUT_S,
    UNREACHABLE_S,
    LogThrottle,
    connect,
    unreachable_reason,
)
from consensus.transport.handshake import release_refusal

log = get_logger(__name__)

WIRE_VERSION: Final = 1
HELLO: Final = "raftyard_hello"


class Handshakes:
    """This member's hello, and what the hellos of its peers have told."""

    def __init__(self, config: MemberConfig) -> None:
        self.hello: Message = {
            "type": HELLO,
            "version": WIRE_VERSION,
            "cluster": config.cluster_digest,
            "name": config.node.name,
            "release": __version__,
        }
        self.releases: dict[str, str] = {}
        """The release of each peer at its latest connection."""
        self.oldest_release = OLDEST_RELEASE
        self._throttle = LogThrottle()

    def accept(self, node: PeerNode, hello: Message) -> bool:
        """Return whether the sender of a hello belongs to this group."""
        for name in ("version", "cluster"):
            if hello.get(name) != self.hello[name]:
                log.error(
                    f"refused a peer with another {name}",
                    peer=node.name,
                    address=node.address,
                    theirs=hello.get(name),
                    ours=self.hello[name],
                )
                return False
        release = str(hello.get("release", ""))
        if reason := release_refusal(node.name, release, self.oldest_release):
            if self._throttle.is_due(node):
                log.error("refused a peer", peer=node.name, address=node.address, reason=reason)
            return False
        self.releases[node.name] = release
        log.info("peer connected", peer=node.name, address=node.address)
        return True

    def closed(self, node: PeerNode) -> None:
        """Log the end of a link."""
        log.info("peer disconnected", peer=node.name, address=node.address)


class UnreachablePeers:
    """The peers that this member is not connected to.

    PySyncObj does not report why a connection failed. A peer that has been disconnected for a while
    is therefore dialled once more, and the reason of that failure is logged.
    """

    def __init__(self) -> None:
        self._peers: dict[PeerNode, tuple[float, LogThrottle]] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    def disconnected(self, node: PeerNode, now_s: float) -> None:
        """Log why ``node`` cannot be reached, if that has lasted and was not logged recently."""
        since_s, throttle = self._peers.setdefault(node, (now_s, LogThrottle()))
        if now_s - since_s >= UNREACHABLE_S and throttle.is_due(node):
            task = asyncio.get_running_loop().create_task(self._log_reason(node))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    def connected(self, node: PeerNode) -> None:
        """Log that ``node`` is reachable again, if the opposite was logged."""
        _, throttle = self._peers.pop(node, (0.0, None))
        if throttle is not None and throttle.clear():
            log.info("peer reconnected", peer=node.name, address=node.address)

    def close(self) -> None:
        for task in self._tasks:
            task.cancel()

    @staticmethod
    async def _log_reason(node: PeerNode) -> None:
        reason = "it accepts connections but no handshake: compare the members' settings"
        try:
            _, writer = await connect(node.dial_address, None, DIAL_TIMEOUT_S)
            writer.close()
        except (OSError, ValueError) as error:
            reason = unreachable_reason(error)
        log.warning("a peer cannot be reached", peer=node.name, address=node.address, reason=reason)
