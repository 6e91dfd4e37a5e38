"""Opens and accepts connections. One port serves all protocols.

After the TLS handshake, the client sends ``GREETING`` and a ``Purpose``, and the server answers
with ``GREETING``. Nothing is unpickled before that.
"""

from __future__ import annotations

import asyncio
import contextlib
import enum
import socket
import ssl
import weakref
from collections.abc import Awaitable, Callable
from typing import Any, Final

import attrs

from consensus.runtime.net.connections import open_socket
from consensus.runtime.net.descriptors import Acceptor
from consensus.runtime.net.resolver import resolve
from consensus.runtime.net.sockets import listen
from consensus.runtime.security.verification import report_connection
from consensus.runtime.system import forksafety
from consensus.runtime.system.sockets import set_option
from consensus.syncobj.config import SyncObjConf, election_timeout_s
from consensus.syncobj.dns_resolver import globalDnsResolver
from consensus.syncobj.errors import InvalidSetting
from consensus.syncobj.net.channel import MessageChannel
from consensus.syncobj.net.credentials import Credentials, is_loopback
from consensus.syncobj.node import TCPNode
from consensus.transport.tls import tls_error_reason

GREETING: Final = b"RYSYNC1"
CONNECT_TIMEOUT_MAX_S: Final = 2.0
HANDSHAKE_TIMEOUT_S: Final = 15.0
"""A handshake takes several ticks of both nodes, which may be rare. Both timeouts grow in
proportion to an election timeout above one second."""

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]
Accepted = Callable[[asyncio.StreamReader, asyncio.StreamWriter], None]


class Purpose(bytes, enum.Enum):
    """The protocol of a connection."""

    RAFT = b"R"
    LOG_STATE = b"L"
    READ_ONLY = b"O"
    UTILITY = b"U"


class Network:
    """The connections of one node; a ``SharedPort`` for the native engine.

    Args:
        listens: whether the node is a member.
        node_of: returns the node for an address.
    """

    def __init__(
        self, conf: SyncObjConf, *, listens: bool, node_of: Callable[[str], TCPNode] = TCPNode
    ) -> None:
        self.credentials = Credentials.of(
            conf.password, conf.tlsServerContext, conf.tlsClientContext, listens=listens
        )
        self.may_connect: Callable[[TCPNode], bool] = lambda node: True
        self.handlers: dict[bytes, Callable[[MessageChannel], Awaitable[None]]] = {}
        self._conf = conf
        scale = max(1.0, election_timeout_s(conf))
        self._connect_timeout_s = min(conf.connectionTimeout, CONNECT_TIMEOUT_MAX_S * scale)
        self.handshake_timeout_s = max(conf.connectionTimeout, HANDSHAKE_TIMEOUT_S * scale)
        self._node_of = node_of
        self._socket: socket.socket | None = None
        self._server: Acceptor | None = None
        self._peer_accepted: Accepted | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._transports: weakref.WeakSet[asyncio.WriteTransport] = weakref.WeakSet()

    def bind(self, own: TCPNode) -> None:
        """Open the listening socket; raise ``OSError`` if the address cannot be used."""
        node = TCPNode(self._conf.bindAddress) if self._conf.bindAddress else own
        is_local = node.host == "localhost" or is_loopback(node.host)
        if self._conf.bindAddress or is_local or self.credentials.is_local:
            host = node.ip
        else:
            host = "0.0.0.0"  # as in PySyncObj: the own address may be that of a router
        if host is None:
            raise OSError(f"{node.host} cannot be resolved")
        self.credentials.check(node, host)
        self._socket = listen(host, node.port)
        forksafety.close_in_children(self._socket.fileno())

    async def serve(self) -> None:
        """Begin to accept connections."""
        assert self._socket is not None, "bind comes first"
        self._server = Acceptor(self._socket, lambda: _Paused(self._accepted), is_peer=True)

    def close(self) -> None:
        """Close the port and all connections."""
        if self._server is not None:
            self._server.close()
        elif self._socket is not None:
            self._socket.close()
        for transport in list(self._transports):
            if transport.get_extra_info("socket").fileno() >= 0:
                transport.abort()

    def accept_peers(self, accepted: Accepted) -> None:
        self._peer_accepted = accepted

    async def connect_peer(self, address: str) -> Streams:
        return await self.connect(address, Purpose.RAFT)

    async def request(self, address: str, purpose: Purpose, message: Any) -> Any:
        """Send one message on a new connection, and return the answer."""
        channel = MessageChannel(*await self.connect(address, purpose))
        try:
            channel.send(message)
            return await channel.receive()
        finally:
            channel.abort()

    async def connect(self, address: str, purpose: Purpose) -> Streams:
        """Connect to a member; raise ``OSError`` if that fails."""
        node = self._node_of(address)
        if self.may_connect(node) is False:
            raise OSError("the program's transport does not connect to it")
        try:
            return await self._connect(node, await self._resolve(node), purpose)
        except OSError, asyncio.CancelledError:
            globalDnsResolver().expire(node.host)
            raise

    async def _connect(self, node: TCPNode, addresses: list[str], purpose: Purpose) -> Streams:
        # Nodes try again soon. A utility has one attempt, and its caller's timeout.
        is_utility = purpose == Purpose.UTILITY
        timeout_s = self._conf.connectionTimeout if is_utility else self._connect_timeout_s
        connected = await open_socket(addresses, node.port, timeout_s)
        async with asyncio.timeout(self.handshake_timeout_s):
            transport, _ = await asyncio.get_running_loop().create_connection(
                lambda: _Paused(self._register), sock=connected
            )
            try:
                reader, writer = await self._secure(
                    transport, self.credentials.server_name or node.host
                )
                writer.write(GREETING + purpose)
                if await reader.readexactly(len(GREETING)) != GREETING:
                    raise ConnectionError
            except BaseException as error:
                transport.abort()
                if isinstance(error, ssl.SSLCertVerificationError):
                    raise OSError(tls_error_reason(error)) from error
                if isinstance(error, ConnectionError | ssl.SSLError | asyncio.IncompleteReadError):
                    raise OSError(
                        "it ended the handshake: all nodes need the same password or trusted "
                        "certificates, or else the same user and home directory, and must use "
                        "consensus.syncobj"
                    ) from error
                raise
        return reader, writer

    async def _resolve(self, node: TCPNode) -> list[str]:
        if is_loopback(node.host):
            return [node.host]
        addresses = await resolve(node.host, _NodeLookUp(node))
        try:
            self.credentials.check(node, addresses[0])
        except InvalidSetting as error:
            raise OSError(str(error)) from None
        return [ip for ip in addresses if is_loopback(ip) or not self.credentials.is_local]

    async def _secure(self, transport: Any, server_name: str | None) -> Streams:
        """Make streams of a paused connection; ``server_name`` is None on the server's side."""
        loop = asyncio.get_running_loop()
        reader = asyncio.StreamReader()
        protocol = _StreamProtocol(reader)
        context = self.credentials.client if server_name else self.credentials.server
        if transport.is_closing():
            raise ConnectionError
        assert context is not None, "only a node that listens accepts connections"
        transport = await loop.start_tls(
            transport,
            protocol,
            context,
            server_side=not server_name,
            ssl_handshake_timeout=self.handshake_timeout_s,
            server_hostname=server_name,
        )
        if transport is None:  # the connection ended right after the handshake
            raise ConnectionError
        protocol.connection_made(transport)
        report_connection(transport)
        return reader, asyncio.StreamWriter(transport, protocol, reader, loop)

    def _register(self, transport: asyncio.Transport) -> None:
        self._transports.add(transport)
        forksafety.close_connection_in_children(transport)
        connection = transport.get_extra_info("socket")
        options = {"TCP_USER_TIMEOUT": int(self._conf.connectionTimeout * 1000)}
        if self._conf.tcp_keepalive is not None:
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            names = ("TCP_KEEPIDLE", "TCP_KEEPINTVL", "TCP_KEEPCNT")
            options.update(zip(names, self._conf.tcp_keepalive, strict=True))
        for name, value in options.items():
            set_option(connection, socket.IPPROTO_TCP, name, value)

    def _accepted(self, transport: asyncio.Transport) -> None:
        self._register(transport)
        task = asyncio.create_task(self._serve_connection(transport))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _serve_connection(self, transport: asyncio.Transport) -> None:
        with (
            contextlib.suppress(OSError, asyncio.IncompleteReadError),
            contextlib.ExitStack() as cleanup,
        ):
            cleanup.callback(transport.close)
            async with asyncio.timeout(self.handshake_timeout_s):
                reader, writer = await self._secure(transport, None)
                cleanup.callback(writer.close)
                if await reader.readexactly(len(GREETING)) != GREETING:
                    return
                purpose = await reader.readexactly(1)
            writer.write(GREETING)
            if purpose == Purpose.RAFT and self._peer_accepted is not None:
                cleanup.pop_all()
                self._peer_accepted(reader, writer)
            elif purpose in self.handlers:
                await self.handlers[purpose](MessageChannel(reader, writer))


@attrs.frozen
class _NodeLookUp:
    """Finds a node's addresses through ``TCPNode.ip``, which programs may override."""

    node: TCPNode

    def __call__(self, host: str) -> list[str]:
        ip = self.node.ip
        if ip is None:
            raise OSError(f"{host} cannot be resolved")
        return list(dict.fromkeys([ip, *globalDnsResolver().cached(host)]))


class _Paused(asyncio.Protocol):
    """Reports a connection before its TLS handshake, so that ``close`` can end it at any time."""

    def __init__(self, connected: Callable[[asyncio.Transport], None]) -> None:
        self._connected = connected

    def connection_made(self, transport: Any) -> None:
        transport.pause_reading()
        self._connected(transport)


class _StreamProtocol(asyncio.StreamReaderProtocol):
    """Closes a connection when the peer does, also right after a TLS handshake."""

    def eof_received(self) -> bool:
        super().eof_received()
        return False
