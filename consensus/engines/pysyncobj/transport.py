"""PySyncObj's TCP transport with a handshake, flow control and the receiver rules of Raft.

* A link begins with a ``handshake``, which refuses members of other clusters and versions.
* AppendEntries messages are compared with the log first (``append_entries``). Acknowledgements
  carry their term, and do not make the leader repeat entries that are already sent.
* A link with too much unsent data is paused: PySyncObj treats the peer as disconnected until the
  data is sent. Catching up and snapshots therefore block neither the event loop nor other peers.
* Pings keep links alive: PySyncObj loses the first message on a link that was idle for long.
* Acknowledgements and votes wait until the journal is synced. Entries do not, so a leader and its
  followers sync at the same time.
* The engine's own messages (forwarded proposals, requests to the leader) use the same links.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from typing import Any, Final

import attrs
from pysyncobj.monotonic import monotonic
from pysyncobj.tcp_connection import CONNECTION_STATE
from pysyncobj.transport import TCPTransport

from consensus.engines.pysyncobj.append_entries import (
    LogDiverged,
    Message,
    acknowledgement,
    match_entries,
)
from consensus.engines.pysyncobj.config import MemberConfig, PeerNode
from consensus.engines.pysyncobj.handshake import HELLO, Handshakes, UnreachablePeers
from consensus.engines.pysyncobj.joining import Joining
from consensus.engines.pysyncobj.journal import SegmentJournal
from consensus.engines.pysyncobj.poller import EpollPoller
from consensus.engines.pysyncobj.raft import Raft
from consensus.runtime.logs import get_logger
from consensus.runtime.net import descriptors
from consensus.runtime.net.addresses import split_address
from consensus.runtime.net.resolver import look_up
from consensus.transport.dialling import DIAL_TIMEOUT_S
from consensus.transport.handshake import HELLO_TIMEOUT_S
from consensus.transport.listening import listen_error, warn_of_loopback

log = get_logger(__name__)

PING: Final = "raftyard_ping"
PROMISES: Final = ("next_node_idx", "request_vote", "response_vote")
"""The types of messages whose sender must not forget what they say."""

CONNECT_INTERVAL_S: Final = 0.02  # seconds between attempts to connect to disconnected peers
ENTRIES_BYTES_MAX: Final = 256 * 1024
"""Maximum size of the entries in one AppendEntries, unless a single entry is larger."""
TURN_BYTES_MAX: Final = 512 * 1024
"""Maximum number of bytes sent to one peer in one turn of the event loop."""
PAUSE_BYTES: Final = 1024 * 1024
"""A link with more unsent bytes is paused; it resumes at a quarter of them."""
DISCONNECT_BYTES: Final = 64 * 1024 * 1024
"""A link with more unsent bytes is closed: the peer does not read."""


@attrs.define(slots=True)
class PeerLink:
    """A connection to a peer after the handshake."""

    paused: bool = False
    resume_at_s: float = 0.0
    sent_bytes: int = 0  # entries and snapshot data in this turn of the event loop


class PeerTransport(TCPTransport):  # type: ignore[misc]
    """The connections of one member to its peers.

    Args:
        raft, me, others: passed by PySyncObj.
        on_message: called with the sender and each message of the engine's own types.
        on_disconnected: called with a peer whose link was closed. Sent messages may be lost.
        on_divergence: called if the leader would replace an applied entry.
    """

    def __init__(
        self,
        raft: Raft,
        me: PeerNode,
        others: set[PeerNode],
        *,
        config: MemberConfig,
        poller: EpollPoller,
        journal: SegmentJournal,
        on_message: Callable[[PeerNode, Message], None],
        on_disconnected: Callable[[PeerNode], None],
        on_divergence: Callable[[LogDiverged], None],
    ) -> None:
        self._raft = raft
        self._listen = config.listen
        self._poller = poller
        self._journal = journal
        self._on_message = on_message
        self._on_disconnected = on_disconnected
        self._on_divergence = on_divergence
        self.handshakes = Handshakes(config)
        self.joining = Joining(raft, config, journal)
        self._has_journal = True
        self._held: list[tuple[PeerNode, Message]] = []
        self._ping_interval_s = config.election_s / 2
        self._next_ping_s = 0.0
        self._next_connect_s = 0.0
        self._links: dict[PeerNode, PeerLink] = {}
        self._unreachable = UnreachablePeers()
        self.leader_contact_s = 0.0  # time of the last AppendEntries message (see `Raft.now_s`)
        super().__init__(raft, me, others)

    # -- state --------------------------------------------------------------------------------

    @property
    def connected_peers(self) -> int:
        """Number of peers that have completed the handshake."""
        return len(self._links)

    def is_connected(self, node: PeerNode) -> bool:
        """Return whether ``node`` has completed the handshake."""
        return node in self._links

    @property
    def can_resume(self) -> bool:
        """Whether a link that was paused for its unsent data can resume."""
        return any(
            link.paused and not link.resume_at_s and self._is_drained(node)
            for node, link in self._links.items()
        )

    # -- connecting ---------------------------------------------------------------------------

    def _maybeBind(self) -> None:
        if self._ready:  # type: ignore[has-type]
            return
        try:
            warn_of_loopback(self._listen, look_up(split_address(self._listen)[0]))
            self._server.bind()
        except OSError as error:
            self._server.unbind()
            raise listen_error(self._listen, error) from None
        self._ready = True

    def _connectIfNecessarySingle(self, node: PeerNode) -> bool:
        self._end_silent_attempt(node)
        connected = bool(super()._connectIfNecessarySingle(node))
        connection = self._connections.get(node)
        if (
            not connected
            and connection is not None
            and connection.state == CONNECTION_STATE.DISCONNECTED
        ):
            connection.disconnect()  # PySyncObj leaves the socket of a failed attempt open
        return connected

    def _end_silent_attempt(self, node: PeerNode) -> None:
        """Close a connection without a handshake: PySyncObj would wait for TCP's timeout."""
        connection, began_s = self._connections.get(node), self._lastConnectAttempt.get(node)
        if node in self._links or connection is None or began_s is None:
            return
        timeout_s = {
            CONNECTION_STATE.CONNECTING: DIAL_TIMEOUT_S,
            CONNECTION_STATE.CONNECTED: HELLO_TIMEOUT_S,
        }.get(connection.state)
        if timeout_s is not None and monotonic() - began_s > timeout_s:
            connection.disconnect()

    def _onNewIncomingConnection(self, conn: Any) -> None:
        if descriptors.may_keep(conn.fileno(), is_peer=True):
            super()._onNewIncomingConnection(conn)
        else:
            conn.disconnect()

    def _onIncomingMessageReceived(self, conn: Any, message: Any) -> None:
        exchanging_keys = self._syncObj.encryptor and not conn.sendRandKey
        if not exchanging_keys:
            node = self._nodeAddrToNode.get(message) if isinstance(message, str) else None
            if node is None:
                log.warning("refused a non-member connection", received=type(message).__name__)
                self._unknownConnections.discard(conn)
                conn.disconnect()
                return
            old = self._connections.get(node)
            if old is not None and old is not conn:
                old.disconnect()  # messages on two links could arrive in the wrong order
        super()._onIncomingMessageReceived(conn, message)

    def _onNodeConnected(self, node: PeerNode) -> None:
        # The member that connects waits for the other's hello. It would lose a hello that arrives
        # together with the end of the connection, as that of a refused member does.
        if not self._shouldConnect(node):
            self._send_hello(node)

    def _onNodeDisconnected(self, node: PeerNode) -> None:
        link = self._links.pop(node, None)
        super()._onNodeDisconnected(node)
        if link is not None:
            self.handshakes.closed(node)
            self._on_disconnected(node)

    def _send_hello(self, node: PeerNode) -> None:
        self._connections[node].send(self.handshakes.hello | self.joining.own_state())

    def _on_hello(self, node: PeerNode, message: Message) -> None:
        connection = self._connections[node]
        if self._shouldConnect(node):
            self._send_hello(node)
        if not self.handshakes.accept(node, message):
            connection.disconnect()
        elif connection.state == CONNECTION_STATE.CONNECTED:  # sending may have failed
            self._links[node] = PeerLink()
            self._unreachable.connected(node)
            self.joining.on_hello(node, message)
            self._resume(node)

    def _onTick(self) -> None:
        now_s = self._raft.now_s()
        if now_s >= self._next_connect_s:
            self._next_connect_s = now_s + CONNECT_INTERVAL_S
            super()._onTick()
        for node, link in self._links.items():
            link.sent_bytes = 0
            if link.paused and now_s >= link.resume_at_s and self._is_drained(node):
                link.paused = False
                self._resume(node)
        if now_s >= self._next_ping_s:
            self._next_ping_s = now_s + self._ping_interval_s
            for node in self._nodes:
                if self.is_connected(node):
                    self.send(node, {"type": PING})
                else:
                    self._unreachable.disconnected(node, now_s)

    # -- sending ------------------------------------------------------------------------------

    def send(self, node: PeerNode, message: Message) -> bool:
        """Send a message; return False if the peer is not connected any more."""
        link = self._links.get(node)
        if link is None:
            return False
        if message["type"] == "append_entries":
            message = self._limit_entries(node, link, message)
        elif message["type"] == "next_node_idx":
            message = {"term": self._raft.term, **message}  # a held one keeps its term
        if message["type"] in PROMISES and (self._held or not self._journal.is_synced):
            self._held.append((node, message))
            return True
        sent = bool(super().send(node, message))
        connection = self._connections[node]
        unsent = int(connection.getSendBufferSize())
        if unsent:
            self._poller.watch_writable(connection.fileno())
        if unsent > DISCONNECT_BYTES:
            log.warning("disconnected a peer that does not read", peer=node.name, unsent=unsent)
            connection.disconnect()
            return False
        if (unsent > PAUSE_BYTES or link.sent_bytes > TURN_BYTES_MAX) and not link.paused:
            self._pause(node, link)
        return sent

    def send_held(self) -> None:
        """Send the messages that have waited for the journal's sync."""
        held, self._held = self._held, []
        for node, message in held:
            self.send(node, message)

    def _is_drained(self, node: PeerNode) -> bool:
        return bool(self._connections[node].getSendBufferSize() < PAUSE_BYTES // 4)

    def _pause(self, node: PeerNode, link: PeerLink, resume_at_s: float = 0.0) -> None:
        link.paused = True
        link.resume_at_s = resume_at_s
        super()._onNodeDisconnected(node)

    def _resume(self, node: PeerNode) -> None:
        super()._onNodeConnected(node)
        self._raft.request_heartbeat()

    def _limit_entries(self, node: PeerNode, link: PeerLink, message: Message) -> Message:
        """Remove entries beyond the limit from a message; the leader sends them next."""
        entries = message.get("entries")
        if entries:
            size = 0
            for count, (command, index, _) in enumerate(entries):
                if count and size + len(command) > ENTRIES_BYTES_MAX:
                    self._raft.set_next_index(node, index)
                    message = {**message, "entries": entries[:count]}
                    break
                size += len(command)
            link.sent_bytes += size
        elif "serialized" in message:
            piece = message["serialized"]
            if piece:
                link.sent_bytes += len(piece[0])
            elif not link.paused:  # the snapshot is not written yet
                heartbeat_s = self._syncObj.conf.appendEntriesPeriod
                self._pause(node, link, self._raft.now_s() + heartbeat_s)
        return message

    # -- receiving ----------------------------------------------------------------------------

    def poll_without_journal(self) -> None:
        """Keep the links and the requests to the leader working while a sync hangs.

        Raft's messages would change the journal, so they are dropped, and their senders repeat
        them later. They only tell this member who leads.
        """
        self._has_journal = False
        try:
            self._onTick()
            self._poller.poll(0.0)
        finally:
            self._has_journal = True

    def _onMessageReceived(self, node: PeerNode, message: Any) -> None:
        if not isinstance(message, dict):
            return
        kind = message.get("type", "")
        if kind == HELLO:
            self._on_hello(node, message)
            return
        if node not in self._links:
            return
        if kind.startswith("raftyard_"):
            if kind != PING:
                self._on_message(node, message)
        elif not self.joining.accepts(message):
            return
        elif not self._has_journal:
            if kind == "append_entries" and message["term"] >= self._raft.term:
                self._raft.set_leader(node)
                self.leader_contact_s = self._raft.now_s()
        elif kind == "append_entries":
            self._on_append_entries(node, message)
        elif kind == "next_node_idx":
            self._on_acknowledgement(node, message)
        elif kind in ("request_vote", "response_vote", "timeout_now"):
            super()._onMessageReceived(node, message)

    def _on_append_entries(self, node: PeerNode, message: Message) -> None:
        raft = self._raft
        if message["term"] < raft.term:
            return
        self.leader_contact_s = raft.now_s()
        if "prevLogIdx" not in message:
            # Part of a snapshot, or a heartbeat while one is written. It was not compared with the
            # log, so it must not advance the commit index.
            commit_index = min(message["commit_index"], raft.raftCommitIndex)
            super()._onMessageReceived(node, {**message, "commit_index": commit_index})
            self.send(node, acknowledgement(raft.raftLastApplied + 1, success=False))
            return
        try:
            message, reply = match_entries(self._journal, raft.raftLastApplied, message)
        except LogDiverged as error:
            self._on_divergence(error)
            return
        super()._onMessageReceived(node, message)
        if reply is not None:
            self.send(node, reply)

    def _on_acknowledgement(self, node: PeerNode, message: Message) -> None:
        raft = self._raft
        if message.get("term") != raft.term or not raft.is_leader:
            return  # it acknowledges entries of an earlier leader
        next_index = raft.next_index(node)
        super()._onMessageReceived(node, message)
        if message["reset"]:
            if message["next_node_idx"] == 2 and self._journal.term_at(2) == 0:
                # An empty log matches the beginning of a restored one, but it needs the snapshot
                # of ``write_initial_snapshot``, which PySyncObj sends in place of entry 1.
                raft.set_next_index(node, 1)
            raft.request_heartbeat()
        elif message["success"]:
            raft.set_next_index(node, max(next_index, raft.next_index(node)))

    def destroy(self) -> None:
        self._unreachable.close()
        self._links.clear()
        with contextlib.suppress(OSError):
            super().destroy()
