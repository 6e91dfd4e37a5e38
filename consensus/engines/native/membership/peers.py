"""Decides which other members this one connects to, and which connections it accepts.

Members of every configuration that may still apply are connected. Removed ones stay connected for a
moment, so that they learn of their removal. An unknown peer that connects to this member (a leader
that is not in this log yet) is connected too, because responses need a connection.

A known member is dialled only at a logged or configured address, never at the address that it
announces. Otherwise a copy of a member could form a majority with one peer, while the original
forms a majority with another peer.

A member learns that it was removed from its own log, or because other members refuse it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from consensus.engines.native.config import EngineConfig, Services
from consensus.engines.native.membership.directory_ids import DirectoryIds
from consensus.raft.configuration import Configuration
from consensus.raft.core import Core
from consensus.runtime.logs import get_logger
from consensus.runtime.net.sockets import is_wildcard
from consensus.transport.tcp import TcpTransport
from consensus.types import Member, NodeId

log = get_logger(__name__)

DISCONNECT_DELAY_S: Final = 1.0
"""Seconds until a removed member is disconnected, so that it learns of its removal."""

REMOVAL_DELAY_S: Final = 0.2
"""Seconds that a removed member continues, because messages to it may still arrive."""

UNKNOWN_PEERS_MAX: Final = 16
"""Connected peers that are in no configuration. The oldest is replaced by a new one."""


class LinkState(NamedTuple):
    """The two connections between this member and another member.

    Args:
        address: where this member dials the peer.
        is_connected, is_heard: whether the connection to the peer, or from the peer, is open.
        failure: why the connection to the peer fails.
        is_refused: a process answers at ``address``, but the handshake fails.
        announced: the address that a heard peer gives for itself, if ``address`` does not work.
        own_refusal: why this member refuses the connection from the peer.
    """

    address: str
    is_connected: bool = False
    is_heard: bool = False
    failure: str = ""
    is_refused: bool = False
    announced: str = ""
    own_refusal: str = ""


class Peers:
    """The addresses and identities of the other members (see ``PeerRegistry``).

    ``removed`` is called, perhaps more than once, when this member was removed from the group. It
    receives the member that has reported the removal.
    """

    def __init__(
        self,
        config: EngineConfig,
        core: Core,
        transport: TcpTransport,
        directory_ids: DirectoryIds,
        services: Services,
        removed: Callable[[NodeId], None],
    ) -> None:
        self._config = config
        self._core = core
        self._transport = transport
        self._services = services
        self._removed = removed
        self.directory_id = directory_ids.of
        self._directory_ids = directory_ids
        self._waiting_ids: dict[NodeId, str] = {}
        """The directory IDs of the connected peers that wait to be added."""
        self._announced: dict[NodeId, str] = {}
        self._members: tuple[Configuration, tuple[Member, ...]] = (Configuration(), ())
        self._followed: tuple[int, Configuration] | None = None
        self._followed_commit = 0
        self._connected: dict[NodeId, str] = {}
        self._redirected: Mapping[NodeId, str] = {}
        self._contacts: Mapping[NodeId, str] = {}
        self._unknown: dict[NodeId, None] = {}
        self._feature_levels = {core.node_id: config.transport.feature_level}
        self._removal: asyncio.TimerHandle | None = None

    @property
    def feature_level(self) -> int:
        """The lowest feature level of the members, as far as is known."""
        levels, oldest = self._feature_levels, self._config.oldest_feature_level
        members = self._core.configuration.members
        return min((levels.get(node, oldest) for node in members), default=0)

    @property
    def members(self) -> tuple[Member, ...]:
        configuration = self._core.configuration
        if self._members[0] is not configuration:
            peers = map(configuration.peer, configuration.members)
            members = [
                Member(peer.id, peer.address, not configuration.is_voter(peer.id), peer.context)
                for peer in peers
            ]
            self._members = (configuration, tuple(members))
        return self._members[1]

    @property
    def leader(self) -> NodeId | None:
        return self._core.leader

    def links(self) -> dict[NodeId, LinkState]:
        """Return the state of the connections with each known member."""
        transport, links = self._transport, {}
        refusals, refused = transport.refusals(), transport.refused_peers.recent()
        for node, address in self._wanted().items():
            announced = self._announced.get(node, "") if transport.hears(node) else ""
            links[node] = LinkState(
                address,
                transport.connected(node),
                transport.hears(node),
                transport.failure(node),
                node in refusals,
                "" if announced == address or transport.connected(node) else announced,
                refused[node].reason if node in refused else "",
            )
        return links

    def check_directory_id(
        self, sender: NodeId, sender_id: str, own_id: str, is_joining: bool
    ) -> str:
        """See ``DirectoryIds.refusal``. A joining peer's ID is stored when the peer is added.

        Until then it has nothing to lose, and may be reinstalled under the same name. A member that
        had stored the old ID would halt the new installation, perhaps long after its promotion.

        Only one directory can wait under a name, because messages carry only the sender's name.
        """
        ids, members = self._directory_ids, self._core.configuration.members
        if self._waiting_ids.get(sender, sender_id) != sender_id:
            return f"another host is already joining as {sender}. Stop it, or use another name"
        is_new = is_joining and members and sender not in members and not ids.of(sender)
        if not is_new or self._core.config.reusable_ids:
            return ids.refusal(sender, sender_id, own_id, is_joining)
        refusal = ids.refusal(sender, "", own_id, is_joining)
        if not refusal:
            self._waiting_ids[sender] = sender_id
        return refusal

    def follow_configurations(self) -> None:
        """Connect to the members of the configurations in the log, if these have changed."""
        core = self._core
        if self._followed is not core.log.configurations[-1]:
            self._followed = core.log.configurations[-1]
            for added in self._waiting_ids.keys() & core.configuration.members:
                self._directory_ids.remember(added, self._waiting_ids.pop(added))
            self._update_connections()
        elif self._followed_commit < self._followed[0] <= core.commit_index:
            self._followed_commit = core.commit_index
            self._update_connections()
        if self._removal is None and self.was_removed(core.node_id):
            loop = asyncio.get_running_loop()
            self._removal = loop.call_later(
                REMOVAL_DELAY_S, self._removed, core.leader or core.node_id
            )

    def redirect(self, addresses: Mapping[NodeId, str]) -> None:
        """Connect to these members at other addresses than those in the log."""
        self._redirected = dict(addresses)
        self._update_connections()

    def set_contacts(self, addresses: Mapping[NodeId, str]) -> None:
        """Connect to these members at addresses from a log that is newer than this member's."""
        if addresses != self._contacts:
            self._contacts = dict(addresses)
            self._update_connections()

    def stop(self) -> None:
        if self._removal is not None:
            self._removal.cancel()
        for node in (*self._connected, *self._unknown):
            self._transport.remove_peer(node)

    def was_removed(self, node: NodeId) -> bool:
        """Whether a change that is known to be committed has removed a member."""
        core = self._core
        return core.configuration.was_removed(node) and (
            core.log.configuration_at(core.commit_index).was_removed(node)
        )

    def peer_introduced(self, sender: NodeId, address: str, feature_level: int) -> None:
        """Connect to a peer that has connected to this member."""
        self._feature_levels[sender] = feature_level
        self._announced[sender] = address if address and not is_wildcard(address) else ""
        if sender in self._unknown and address:  # an operator may have corrected the address
            self._connect(sender, address)
        if self._transport.knows(sender) or not address:
            return
        if len(self._unknown) >= UNKNOWN_PEERS_MAX:
            oldest = next(iter(self._unknown))
            del self._unknown[oldest]
            self._disconnect(oldest)
        self._unknown[sender] = None
        self._connect(sender, address)

    def peer_gone(self, peer: NodeId) -> None:
        """Stop dialling an unknown peer, such as a member that has given up joining."""
        self._waiting_ids.pop(peer, None)
        if peer in self._unknown:
            del self._unknown[peer]
            self._disconnect(peer)

    def peer_connected(self, peer: NodeId) -> None:
        """Let a leader send to the peer at once."""
        self._core.reconnected(peer)
        self._services.wake()

    def removal_reported(self, peer: NodeId, reason: str) -> None:
        """Stop this member: a peer knows that it was removed from the group."""
        log.info("refused by a peer", peer=peer, reason=reason)
        self._removed(peer)

    def _connect(self, node: NodeId, address: str) -> None:
        self._transport.add_peer(node, self._config.dial.get(address, address))

    def _disconnect(self, node: NodeId) -> None:
        self._feature_levels.pop(node, None)
        self._announced.pop(node, None)
        self._waiting_ids.pop(node, None)
        self._transport.remove_peer(node)

    def _update_connections(self) -> None:
        wanted = self._wanted()
        for node, address in wanted.items():
            self._unknown.pop(node, None)
            if self._connected.get(node) != address:
                self._connected[node] = address
                self._connect(node, address)
        for node in self._connected.keys() - wanted.keys():
            loop = asyncio.get_running_loop()
            loop.call_later(DISCONNECT_DELAY_S, self._disconnect_removed, node)

    def _wanted(self) -> dict[NodeId, str]:
        """Return the addresses of all members to connect to."""
        core = self._core
        members = core.configuration.members
        joining = core.node_id not in members
        wanted = {
            node: address
            for node, address in self._config.addresses.items()
            if joining or node in members
        }
        for _, configuration in core.log.configurations:
            wanted.update((peer.id, peer.address) for peer in configuration.peers)
        wanted |= self._contacts
        wanted = {node: self._redirected.get(node, address) for node, address in wanted.items()}
        wanted.pop(core.node_id, None)
        own_address = self._config.transport.address  # a former member may have had it
        wanted = {node: address for node, address in wanted.items() if address != own_address}
        for node in core.configuration.removed:
            if self.was_removed(node):
                wanted.pop(node, None)
        if core.config.reusable_ids and not joining:
            # No configuration lists removed members. One that still runs stays an unknown peer.
            current = {*members, *core.log.configuration_at(core.commit_index).members}
            return {node: address for node, address in wanted.items() if node in current}
        return wanted

    def _disconnect_removed(self, node: NodeId) -> None:
        if node in self._connected and node not in self._wanted():
            del self._connected[node]
            self._disconnect(node)
