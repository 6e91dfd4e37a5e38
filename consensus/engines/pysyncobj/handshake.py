"""The beginning of a link: refuses other clusters and release 0.1.0, and logs why there is none.

The hellos of 0.1.0 and 0.2.0 are equal, so this member cannot refuse the former by itself. Its own
hello names a class that exists since 0.2.0. A member of 0.1.0 cannot unpickle that, and closes the
connection before it has sent or read another message.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import Final

from consensus import __version__
from consensus.engines.pysyncobj.append_entries import Message
from consensus.engines.pysyncobj.config import MemberConfig, PeerNode
from consensus.errors import EventsCompacted
from consensus.runtime.logs import get_logger
from consensus.transport.dialling import (
    DIAL_TIMEOUT_S,
    UNREACHABLE_S,
    LogThrottle,
    connect,
    unreachable_reason,
)
from consensus.transport.handshake import too_old

log = get_logger(__name__)

WIRE_VERSION: Final = 1
HELLO: Final = "raftyard_hello"
SILENT_LINKS: Final = 3
"""A peer without a release runs 0.1.0 if so many links in a row have ended after its hello."""


class Handshakes:
    """This member's hello, and what the hellos of its peers have told."""

    def __init__(self, config: MemberConfig) -> None:
        self.hello: Message = {
            "type": HELLO,
            "version": WIRE_VERSION,
            "cluster": config.cluster_digest,
            "name": config.node.name,
            "release": __version__,
            "requires": EventsCompacted,
        }
        self.releases: dict[str, str] = {}
        """The release of each peer at its latest connection; empty before 0.3.0."""
        self.silent: Counter[PeerNode] = Counter()
        """The links of peers without a release, since their last message other than a hello."""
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
        self.releases[node.name] = str(hello.get("release", ""))
        self.silent[node] = 0 if self.releases[node.name] else self.silent[node] + 1
        if self.silent[node] <= SILENT_LINKS:
            log.info("peer connected", peer=node.name, address=node.address)
        return True

    def confirm(self, node: PeerNode) -> None:
        """Note that a peer in ``silent`` has read this member's hello."""
        if self.silent.pop(node) > SILENT_LINKS:
            log.info("peer connected", peer=node.name, address=node.address)

    def closed(self, node: PeerNode) -> None:
        """Log the end of a link."""
        if self.silent[node] < SILENT_LINKS:
            log.info("peer disconnected", peer=node.name, address=node.address)
        elif self._throttle.is_due(node):
            reason = too_old(node.name)
            log.error("refused a peer", peer=node.name, address=node.address, reason=reason)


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
