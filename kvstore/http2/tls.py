"""TLS for the client port, between the socket's transport and the protocol that serves the client.

asyncio's own TLS layer closes a refused handshake without the alert that tells the client why, and
does not limit the number of handshakes. Here received data is decrypted, and written data is handed
to the socket, in the same event loop iteration, so that flow control is that of the socket.

A handshake takes about a millisecond of CPU time. Each of its steps has an event loop iteration of
its own, so that many new clients, as after a change of leader, do not delay the connected ones.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from collections import deque
from collections.abc import Callable
from typing import Any, Final, cast

from consensus.runtime.logs import get_logger
from consensus.runtime.security.verification import report_connection
from consensus.runtime.system import forksafety
from consensus.transport.tls import CLOSED_WITHOUT_ALERT, tls_error_reason
from kvstore.http2.listener import TLS_HANDSHAKE, RefusalLog, bad_request

log = get_logger(__name__)

HANDSHAKES_MAX: Final = 1024
HANDSHAKE_TIMEOUT_S: Final = 10.0
READ_BYTES: Final = 64 * 1024
USE_HTTPS: Final = "this port speaks TLS: use https://"


class TlsListener:
    """Accepts TLS connections, and runs their handshakes one step at a time.

    Args:
        handshakes_max: handshakes that may be in progress; further clients are refused.
        timeout_s: time limit of a handshake, and of reading the reason for a refusal.
    """

    def __init__(
        self,
        context: ssl.SSLContext,
        new_protocol: Callable[[], asyncio.Protocol],
        refusals: RefusalLog,
        handshakes_max: int = HANDSHAKES_MAX,
        timeout_s: float = HANDSHAKE_TIMEOUT_S,
    ) -> None:
        self.context = context
        self.new_protocol = new_protocol
        self.refusals = refusals
        self.timeout_s = timeout_s
        self._handshakes_max = handshakes_max
        self._handshakes: set[TlsConnection] = set()
        self._ready: deque[TlsConnection] = deque()
        self._closed = False

    def accept(self, *, optional: bool = False) -> asyncio.Protocol:
        """Return the protocol for a new connection; ``optional``: it may also do without TLS."""
        return _Acceptor(self, optional)

    def close(self) -> None:
        """Abort all handshakes and refuse new ones."""
        self._closed = True
        for connection in tuple(self._handshakes):
            connection.abort()

    def begin_handshake(self, connection: TlsConnection) -> bool:
        """Add a handshake; return False if it is refused."""
        if self._closed:
            return False
        if len(self._handshakes) >= self._handshakes_max:
            reason = f"{self._handshakes_max} handshakes are already in progress"
            self.refusals.add(connection.peer, reason)
            return False
        self._handshakes.add(connection)
        return True

    def end_handshake(self, connection: TlsConnection) -> None:
        """Remove a handshake that has succeeded or failed."""
        self._handshakes.discard(connection)

    def schedule_step(self, connection: TlsConnection) -> None:
        """Continue a handshake in an event loop iteration after those of earlier steps."""
        if not self._ready:
            asyncio.get_running_loop().call_soon(self._run_step)
        self._ready.append(connection)

    def _run_step(self) -> None:
        connection = self._ready.popleft()
        if self._ready:
            asyncio.get_running_loop().call_soon(self._run_step)
        connection.continue_handshake()


class _Acceptor(asyncio.Protocol):
    """Creates the ``TlsConnection`` when asyncio provides the socket's transport."""

    def __init__(self, listener: TlsListener, optional: bool) -> None:
        self._listener = listener
        self._optional = optional

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        socket = cast(asyncio.Transport, transport)
        connection = TlsConnection(self._listener, socket, self._optional)
        socket.set_protocol(connection)
        connection.start()


class TlsConnection(asyncio.Protocol, asyncio.Transport):
    """A connection: the protocol of the socket's transport, and the transport of ``_protocol``."""

    def __init__(self, listener: TlsListener, socket: asyncio.Transport, optional: bool) -> None:
        super().__init__()
        self.peer: Any = socket.get_extra_info("peername")
        """Address of the client."""
        self._listener = listener
        self._optional = optional
        self._socket = socket
        self._timer: asyncio.TimerHandle | None = None
        self._refused = False
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._ssl: ssl.SSLObject | None = None
        """The TLS session, from the client's first byte to the end of the connection."""
        self._protocol: asyncio.Protocol | None = None
        """Serves the client, from the end of the handshake to the end of the connection."""

    # -- protocol of the socket ------------------------------------------------------------------

    def start(self) -> None:
        """Wait for the client's handshake."""
        transport = self._socket
        forksafety.close_connection_in_children(transport)
        if not self._listener.begin_handshake(self):
            transport.abort()
        else:
            self._timer = asyncio.get_running_loop().call_later(
                self._listener.timeout_s, self._on_timeout
            )

    def data_received(self, data: bytes) -> None:
        """Continue the handshake, or pass decrypted data to the protocol."""
        if self._refused:
            return
        if self._ssl is None:
            if data[0] != TLS_HANDSHAKE:
                self._without_tls(data)
                return
            self._ssl = self._listener.context.wrap_bio(
                self._incoming, self._outgoing, server_side=True
            )
        self._incoming.write(data)
        if self._protocol is not None:
            self._decrypt(self._ssl, self._protocol)
        else:
            self._socket.pause_reading()
            self._listener.schedule_step(self)

    def eof_received(self) -> None:
        """Inform the protocol; the socket's transport closes itself."""
        if self._protocol is not None:
            self._protocol.eof_received()

    def connection_lost(self, error: Exception | None) -> None:
        """Inform the protocol, or log that the client has ended the handshake."""
        self._end_handshake()
        protocol, session = self._protocol, self._ssl
        self._protocol = self._ssl = None
        if protocol is not None:
            protocol.connection_lost(error)
        elif session is not None and not self._refused:
            self._listener.refusals.add(self.peer, CLOSED_WITHOUT_ALERT)

    def pause_writing(self) -> None:
        if self._protocol is not None:
            self._protocol.pause_writing()

    def resume_writing(self) -> None:
        if self._protocol is not None:
            self._protocol.resume_writing()

    # -- handshake -------------------------------------------------------------------------------

    def continue_handshake(self) -> None:
        """Process what the client has sent; after the last step, start the protocol."""
        session = self._ssl
        if session is None or self._socket.is_closing():
            return
        try:
            session.do_handshake()
        except ssl.SSLWantReadError:
            self._flush()
            self._socket.resume_reading()
            return
        except ssl.SSLError as error:
            # The alert for the client, if it was OpenSSL that refused it.
            self._refuse(self._outgoing.read(), tls_error_reason(error))
            return
        self._flush()
        self._socket.resume_reading()
        self._end_handshake()
        self._protocol = self._listener.new_protocol()
        self._protocol.connection_made(self)
        report_connection(self)
        self._decrypt(session, self._protocol)

    def _without_tls(self, data: bytes) -> None:
        """Hand the socket to the protocol if TLS is optional; refuse the client otherwise."""
        if not self._optional:
            self._refuse(bad_request(USE_HTTPS), "it does not speak TLS")
            return
        self._end_handshake()
        protocol = self._listener.new_protocol()
        self._socket.set_protocol(protocol)
        protocol.connection_made(self._socket)
        protocol.data_received(data)

    def _refuse(self, response: bytes, reason: str) -> None:
        """Send the client a reason, and leave the connection open until the timeout.

        Closing it at once would reset it if the client has sent more, and a reset discards what the
        client has not read yet.
        """
        self._refused = True
        self._listener.refusals.add(self.peer, reason)
        self._socket.write(response)
        self._socket.write_eof()
        self._socket.resume_reading()

    def _on_timeout(self) -> None:
        if not self._refused:
            reason = f"its handshake took more than {self._listener.timeout_s:g} s"
            self._listener.refusals.add(self.peer, reason)
        self.abort()

    def _end_handshake(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._listener.end_handshake(self)

    # -- encrypted data --------------------------------------------------------------------------

    def _decrypt(self, session: ssl.SSLObject, protocol: asyncio.Protocol) -> None:
        """Pass everything that can be decrypted to the protocol in one piece."""
        parts, closed = [], True
        try:
            while part := session.read(READ_BYTES):
                parts.append(part)
        except ssl.SSLWantReadError:
            closed = False
        except ssl.SSLError as error:
            self._abort_on_error(error)
            return
        self._flush()
        if parts and not self._socket.is_closing():
            protocol.data_received(b"".join(parts))
        if closed and not self._socket.is_closing():
            self.eof_received()
            self.close()

    def _abort_on_error(self, error: ssl.SSLError) -> None:
        log.debug("TLS error on a connection", peer=self.peer, reason=tls_error_reason(error))
        self._flush()
        self._socket.abort()

    def _flush(self) -> None:
        if data := self._outgoing.read():
            self._socket.write(data)

    # -- transport of the protocol ---------------------------------------------------------------

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Return information about the TLS session or the socket."""
        if name == "ssl_object":
            return self._ssl or default
        if name == "sslcontext":
            return default if self._ssl is None else self._ssl.context
        return self._socket.get_extra_info(name, default)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Encrypt and send."""
        if self._ssl is None or self._socket.is_closing():
            return
        rest = memoryview(data)
        try:
            while rest:
                rest = rest[self._ssl.write(rest) :]
        except ssl.SSLError as error:
            self._abort_on_error(error)
            return
        self._flush()

    def close(self) -> None:
        """Send a close_notify and close; the client's own close_notify is not awaited."""
        if self._ssl is not None and not self._socket.is_closing():
            with contextlib.suppress(ssl.SSLError):
                self._ssl.unwrap()
            self._flush()
            self._socket.close()

    def abort(self) -> None:
        """Close at once."""
        self._refused = True
        self._socket.abort()

    def is_closing(self) -> bool:
        return self._socket.is_closing()

    def can_write_eof(self) -> bool:
        """Return False: TLS has no half-closed connections."""
        return False

    def pause_reading(self) -> None:
        self._socket.pause_reading()

    def resume_reading(self) -> None:
        self._socket.resume_reading()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._socket.set_write_buffer_limits(high, low)

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = cast(asyncio.Protocol, protocol)
