"""Logs why peers cannot be reached.

PySyncObj does not report why a connection failed. A peer that has been disconnected for a while is
therefore dialled once more, and the reason of that failure is logged.
"""

from __future__ import annotations

import asyncio

from consensus.engines.pysyncobj.config import PeerNode
from consensus.runtime.logs import get_logger
from consensus.transport.dialling import (
    DIAL_TIMEOUT_S,
    UNREACHABLE_S,
    LogThrottle,
    connect,
    unreachable_reason,
)

log = get_logger(__name__)


class UnreachablePeers:
    """The peers that this member is not connected to."""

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
