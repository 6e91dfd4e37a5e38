"""A transport whose socket is read and written by the thread that waits for an answer."""

from __future__ import annotations

import _socket  # gevent replaces the class in ``socket`` by one that belongs to a thread
import asyncio
import contextlib
import socket
import ssl
from collections.abc import Callable
from importlib import import_module
from typing import Any, Final

from consensus.runtime.concurrency.threads import switching_hub, unpatched
from consensus.runtime.system.sockets import socket_waiter

RECEIVE_BYTES: Final = 64 << 10

_wait_in_thread: Final = socket_waiter(unpatched)


class _Socket(_socket.socket):
    """Closed with its last reference, so that no thread uses a descriptor that was reassigned."""

    __del__ = _socket.socket.close


class _WaitEnded(Exception):
    """Replaces gevent's ``TimeoutError``, which a signal handler may raise too."""


class SocketTransport(asyncio.Transport):
    """One thread at a time uses it, but any thread may call ``abort``.

    TLS runs on buffers as in asyncio, because only then does ``VerifyingContext`` make its checks.
    ``abort`` clears ``_socket`` and then ``_tls``. Other methods read them in the opposite order,
    so they never mistake an aborted connection for one without TLS.
    """

    def __init__(
        self,
        connected: socket.socket,
        protocol: asyncio.Protocol,
        tls: ssl.SSLContext | None,
        host: str,
    ) -> None:
        super().__init__({"socket": connected})
        self._socket: _socket.socket | None = connected
        self._protocol = protocol
        self._unsent = bytearray()
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls: ssl.SSLObject | None = None
        if tls is not None:
            self._tls = tls.wrap_bio(self._incoming, self._outgoing, server_hostname=host)

    async def establish(self, is_established: Callable[[], bool]) -> None:
        """Make the handshakes of TLS and of the protocol in the running event loop."""
        with self.get_extra_info("socket") as connected:
            while self._tls is not None:
                try:
                    self._tls.do_handshake()
                    break
                except ssl.SSLWantReadError:
                    self._incoming.write(await self._round_trip(connected))
            self._protocol.connection_made(self)
            while self._socket is not None and not is_established():
                self._deliver(await self._round_trip(connected))
            if self._socket is not None:
                self._socket = _Socket(fileno=connected.detach())
                self._socket.setblocking(False)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Keep data for ``transfer``."""
        tls = self._tls
        if self._socket is None:
            return
        if tls is not None:
            tls.write(data)
            data = self._outgoing.read()
        self._unsent += data

    def transfer(self, timeout_s: float) -> bool:
        """Send what the socket accepts, and wait for data; return whether the protocol got any."""
        if (connected := self._socket) is None:
            return False
        if self._unsent and (sent := self._try(connected.send, self._unsent)):
            del self._unsent[:sent]
        if not _wait(connected.fileno(), bool(self._unsent), timeout_s):
            return False
        data = self._try(connected.recv, RECEIVE_BYTES)
        if data:
            self._deliver(data)
        elif data is not None:
            self.abort()
        return bool(data)

    def get_write_buffer_size(self) -> int:
        return len(self._unsent)

    def is_closing(self) -> bool:
        return self._socket is None

    def abort(self) -> None:
        """End the connection, and wake the thread that waits for it."""
        connected = self._socket
        self._socket = None
        self._tls = None  # this object is in a reference cycle with its protocol
        if connected is not None:
            self._try(connected.shutdown, socket.SHUT_RDWR)

    async def _round_trip(self, connected: socket.socket) -> bytes:
        loop = asyncio.get_running_loop()
        unsent, self._unsent = self._unsent + self._outgoing.read(), bytearray()
        with contextlib.suppress(ConnectionError):
            await loop.sock_sendall(connected, unsent)
            if data := await loop.sock_recv(connected, RECEIVE_BYTES):
                return data
        raise ConnectionResetError

    def _deliver(self, data: bytes) -> None:
        tls = self._tls
        if self._socket is None:
            return
        if tls is None:
            self._protocol.data_received(data)
            return
        self._incoming.write(data)
        while self._incoming.pending:  # each read returns a whole record, of at most 16 KiB
            plain = self._try(tls.read, RECEIVE_BYTES)
            if plain == b"":
                self.abort()
            if not plain:
                break
            self._protocol.data_received(plain)

    def _try(self, function: Callable[[Any], Any], argument: object) -> Any:
        """Return the result of a read or write; None if it would block or has failed."""
        try:
            return function(argument)
        except BlockingIOError, ssl.SSLWantReadError:
            pass
        except OSError as error:
            if error.errno is None:  # such as the ``TimeoutError`` of a signal handler
                raise
            self.abort()
        return None


def _wait(descriptor: int, writes: bool, timeout_s: float) -> bool:
    """Block this thread or greenlet; return whether a socket has become readable, or writable."""
    if timeout_s and switching_hub() is not None:
        cooperative = import_module("gevent.socket")
        wait = cooperative.wait_readwrite if writes else cooperative.wait_read
        try:
            wait(descriptor, timeout_s, _WaitEnded())
        except _WaitEnded:
            return False
        return True
    return _wait_in_thread(descriptor, writes, timeout_s)
