"""Binds the ports of a member, and serves applications on them.

The ports are bound before the member starts and accept connections when it is ready. Until then
clients wait in the kernel's queue, as with etcd.
"""

from __future__ import annotations

import asyncio
import enum
import errno
import os
import socket
import ssl
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from consensus.errors import ConfigError
from consensus.runtime.net.descriptors import Acceptor, may_keep
from consensus.runtime.net.sockets import listen
from consensus.runtime.system import forksafety
from kvstore.flags.urls import Url
from kvstore.http2.connection import STREAMS_NO_LIMIT
from kvstore.http2.listener import ProtocolListener
from kvstore.http2.stream import App
from kvstore.http2.tls import TlsListener

BACKLOG: Final = 4096
UNIX_MODE: Final = 0o600
STOP_TIMEOUT_S: Final = 1.5


class Clients(enum.IntFlag):
    """The kinds of clients that a socket serves."""

    PLAIN = 1
    TLS = 2


HandOff = Callable[[int, Clients], bool]
"""Passes the descriptor of a new connection to another process; returns whether it did."""


def bind_urls(urls: Sequence[Url], flag: str) -> list[socket.socket]:
    """Return a listening socket for each URL of a flag; URLs with one address share it."""
    sockets: dict[str, socket.socket] = {}
    try:
        for url in urls:
            if url.address not in sockets:
                sockets[url.address] = _bind(url, urls)
                forksafety.close_in_children(sockets[url.address].fileno())
    except OSError as error:
        for bound in sockets.values():
            bound.close()
        reasons = {
            errno.EADDRINUSE: "the address is already in use by another process",
            errno.EADDRNOTAVAIL: (
                "this machine does not have that address. Behind NAT or a port mapping, listen on "
                "0.0.0.0 and the inner port"
            ),
            errno.EACCES: "permission denied (ports below 1024 need privileges)",
        }
        reason = reasons.get(error.errno or 0, error.strerror or str(error))
        raise ConfigError(f"--{flag}: cannot listen on {url.text}: {reason}") from None
    return [sockets[url.address] for url in urls]


def _bind(url: Url, urls: Sequence[Url]) -> socket.socket:
    if url.is_unix:
        path = Path(url.address)
        bound = socket.socket(socket.AF_UNIX)
        try:
            if path.is_socket() and not _is_served(path):
                path.unlink()
            bound.bind(str(path))
            os.chmod(path, UNIX_MODE)
            bound.listen(BACKLOG)
        except OSError:
            bound.close()
            raise
        return bound
    # With http://[::]:2379,http://0.0.0.0:2379 each socket must serve its own family only.
    shared = any(other.host != url.host and other.port == url.port for other in urls)
    return listen(url.host, url.port, backlog=BACKLOG, one_family=shared)


def _is_served(path: Path) -> bool:
    with socket.socket(socket.AF_UNIX) as probe:
        return probe.connect_ex(str(path)) == 0


class Listeners:
    """Serves an ASGI application on listening sockets, and closes them at the end.

    Connections to ``tls_sockets`` are encrypted with ``tls``; a socket in both lists serves both
    kinds of clients. The limit of streams is for each connection; for the keepalive see
    ``kvstore.http2.keepalive.Keepalive``.
    """

    def __init__(
        self,
        app: App,
        sockets: Sequence[socket.socket],
        tls_sockets: Sequence[socket.socket] = (),
        tls: ssl.SSLContext | None = None,
        *,
        max_concurrent_streams: int = STREAMS_NO_LIMIT,
        keepalive_interval_s: float = 0.0,
        keepalive_timeout_s: float = 20.0,
        hand_off: HandOff | None = None,
    ) -> None:
        self._listener = ProtocolListener(
            app, max_concurrent_streams, keepalive_interval_s, keepalive_timeout_s
        )
        self._hand_off = hand_off
        self._sockets = dict.fromkeys(sockets, Clients.PLAIN)
        self._accept: dict[Clients, Callable[[], asyncio.Protocol]] = {
            Clients.PLAIN: self._listener.accept
        }
        self._tls_listener: TlsListener | None = None
        if tls is not None:
            self._tls_listener = TlsListener(tls, self._listener.accept, self._listener.refusals)
            both = Clients.PLAIN | Clients.TLS
            self._accept[Clients.TLS] = self._tls_listener.accept
            self._accept[both] = partial(self._tls_listener.accept, optional=True)
            for bound in tls_sockets:
                self._sockets[bound] = both if bound in sockets else Clients.TLS
        self._acceptors: list[Acceptor] = []

    async def adopt(self, connection: socket.socket, clients: Clients) -> None:
        """Serve a connection that another process has accepted."""
        if not may_keep(connection.fileno()):
            connection.close()
            return
        try:
            loop = asyncio.get_running_loop()
            await loop.connect_accepted_socket(self._accept[clients], connection)
        except OSError:  # The client has disconnected.
            connection.close()

    async def start(self) -> None:
        """Start to accept connections."""
        for bound, clients in self._sockets.items():
            hand_off = partial(self._passes_on, clients)
            self._acceptors.append(Acceptor(bound, self._accept[clients], hand_off=hand_off))

    def _passes_on(self, clients: Clients, descriptor: int) -> bool:
        return self._hand_off is not None and self._hand_off(descriptor, clients)

    async def stop(self) -> None:
        """Stop accepting connections, and send pending responses for up to ``STOP_TIMEOUT_S``."""
        for acceptor in self._acceptors:
            await acceptor.stop()
        if self._tls_listener is not None:
            self._tls_listener.close()
        await self._listener.drain(STOP_TIMEOUT_S)
        for bound in self._sockets:
            bound.close()
