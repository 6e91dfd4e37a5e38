"""The hooks that you can use in a subclass of ``TCPTransport``.

The native engine sends Raft's messages itself, so a transport cannot replace TCP.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Final

from consensus.syncobj.config import Callback
from consensus.syncobj.node import Node, TCPNode

UtilityHandler = Callable[[list[Any], Callback], object]
"""Receives the arguments of an administration command, and a callback for the answer."""


class CONNECTION_STATE:
    """States of a connection, as ``SyncObj.getStatus`` reports them."""

    DISCONNECTED: Final = 0
    """There is no connection to the node, or it is still being opened."""
    CONNECTING: Final = 1
    """Never reported: a connection is ``DISCONNECTED`` until it is open."""
    CONNECTED: Final = 2
    """The connection is open."""


class TransportNotReadyError(Exception):
    """The member cannot listen on its address."""


class Transport:
    """Receives the events of a node's connections. Its methods are called during ticks."""

    def __init__(self, syncObj: Any, selfNode: Node | None, otherNodes: Iterable[Node]) -> None:
        self._syncObj = syncObj
        self._selfNode = selfNode
        self._nodes = set(otherNodes)
        self._onUtilityMessageCallbacks: dict[str, UtilityHandler] = {}

    def setOnUtilityMessageCallback(self, message: str, callback: UtilityHandler | None) -> None:
        """Register the callback for a ``TcpUtility`` command, or pass None to remove it."""
        if callback is None:
            self._onUtilityMessageCallbacks.pop(message, None)
        else:
            self._onUtilityMessageCallbacks[message] = callback

    def addNode(self, node: Node) -> None:
        """Called when a member was added."""
        self._nodes.add(node)

    def dropNode(self, node: Node) -> None:
        """Called when a member was removed."""
        self._nodes.discard(node)

    def destroy(self) -> None:
        """Called when the node has stopped."""

    def _onNodeConnected(self, node: Node) -> None:
        """Called when a connection to a member was opened."""

    def _onNodeDisconnected(self, node: Node) -> None:
        """Called when a connection to a member has ended."""

    def _onReadonlyNodeConnected(self, node: Node) -> None:
        """Called when a read-only node has connected."""

    def _onReadonlyNodeDisconnected(self, node: Node) -> None:
        """Called when a read-only node has disconnected."""


class TCPTransport(Transport):
    """The default transport."""

    def _shouldConnect(self, node: TCPNode) -> bool:
        """Whether this node may connect to a member."""
        return True

    def _connectIfNecessarySingle(self, node: TCPNode) -> bool:
        """Called before each attempt to connect to a member; False skips the attempt."""
        return self._shouldConnect(node)
