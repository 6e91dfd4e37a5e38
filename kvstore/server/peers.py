"""Translates peer URLs into the endpoints of the native engine (see ``PeerNetwork``)."""

from __future__ import annotations

import os
import socket
from collections.abc import Sequence

from consensus.transport.network import Endpoint
from consensus.transport.peerdial import PEER_DIAL_VARIABLE, read_peer_dial
from consensus.types import Member, NodeId
from kvstore.cluster.identity import Identity, decode_context, to_node_id
from kvstore.flags.urls import Url, parse_url
from kvstore.server.config import ServerConfig
from kvstore.server.listeners import bind_urls


class PeerUrls:
    """The ``PeerNetwork`` of a member; remembers why peers cannot be reached."""

    def __init__(self, config: ServerConfig, identity: Identity) -> None:
        self._config = config
        self._initial = {to_node_id(id): each for id, each in identity.initial_members.items()}
        self._listed_tls = {
            url.address: url.secure for urls in config.initial_cluster.values() for url in urls
        }
        self._listens_with_tls = all(url.secure for url in config.peer_urls)
        self._proxies = read_peer_dial(os.environ.get(PEER_DIAL_VARIABLE, ""))
        self._failures: dict[NodeId, str] = {}

    def listen(self) -> Sequence[tuple[socket.socket, bool]]:
        """Bind ``--listen-peer-urls``."""
        urls = self._config.peer_urls
        sockets = bind_urls(urls, "listen-peer-urls")
        return [(bound, url.secure) for bound, url in zip(sockets, urls, strict=True)]

    def endpoints(self, peer: Member) -> Sequence[Endpoint]:
        """Return the endpoints of a peer's URLs, beginning with the URL that was given first."""
        if peer.context:
            texts = decode_context(peer.context)[1]
        elif peer.id in self._initial:
            texts = self._initial[peer.id].peer_urls
        else:
            return [Endpoint(self._proxied(peer.address), self._config.peer_urls[0].secure)]
        urls = [parse_url(text, "peer-urls") for text in texts]
        urls.sort(key=lambda url: url.peer_address != peer.address)
        return [
            Endpoint(self._proxied(url.peer_address), tls)
            for url in urls
            for tls in self._tls_choices(url)
        ]

    def _proxied(self, address: str) -> str:
        return self._proxies.get(address, address)

    def _tls_choices(self, url: Url) -> tuple[bool, ...]:
        """Return whether to use TLS for a URL in the member list; two values: try both.

        The list is outdated if all members changed their scheme without ``member update``.
        """
        config, listed = self._config, self._listed_tls.get(url.address)
        if url.secure:
            has_tls = not config.peer_tls.empty or config.peer_client_tls is not None
            return (has_tls or listed is not False,)
        if listed:
            return (True,)
        return (False, True) if self._listens_with_tls else (False,)

    async def refusal(self, host: str, certificate: bytes) -> str:
        """Compare the certificate of a peer with its address, if the settings ask for that."""
        if not self._config.verify_peer_source:
            return ""
        from kvstore.server.tls.names import source_refusal

        return await source_refusal(host, certificate)

    def dialled(self, peer: NodeId, failure: str) -> None:
        """Remember the outcome of an attempt to connect."""
        if failure:
            self._failures[peer] = failure
        else:
            self._failures.pop(peer, None)

    def unreachable(self) -> list[str]:
        """Describe each peer without a connection: its name or ID, address, and the reason."""
        return sorted(
            f"{self._initial[peer].name if peer in self._initial else peer} at {failure}"
            for peer, failure in self._failures.items()
        )
