"""HTTP/1.1 for a server that starts without importing uvicorn."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, cast

from consensus.runtime.logs import get_logger
from kvstore.imports import import_in_thread

if TYPE_CHECKING:
    from consensus.runtime.net import http1

log = get_logger(__name__)

HTTP1_MODULES: Final = (
    "consensus.runtime.net.http1",
    "uvicorn.lifespan.off",
    "consensus.runtime.net.websocket",
)


class DeferredHttp1:
    """Like ``http1.Http1``. The first connections wait until that is imported."""

    def __init__(self, app: http1.App, *, websockets: bool = False) -> None:
        self._app = app
        self._websockets = websockets
        self._loaded: http1.Http1 | None = None
        self._loading: asyncio.Task[None] | None = None
        self._waiting: set[_WaitingConnection] = set()

    def protocol(self) -> asyncio.Protocol:
        """Return the protocol of a new connection. Call its ``connection_made`` at once."""
        if self._loaded is not None:
            return self._loaded.protocol()
        if self._loading is None or self._loading.done():
            self._loading = asyncio.create_task(self._load(), name="load HTTP/1.1")
        return _WaitingConnection(self._waiting)

    async def _load(self) -> None:
        try:
            await import_in_thread(*HTTP1_MODULES)
            from consensus.runtime.net import http1

            self._loaded = http1.Http1(self._app, websockets=self._websockets)
            while self._waiting:
                self._waiting.pop().continue_with(self._loaded.protocol())
        except Exception:
            log.exception("cannot load HTTP/1.1; the next connection tries again")
            self._abort_waiting()

    def _abort_waiting(self) -> None:
        while self._waiting:
            self._waiting.pop().transport.abort()

    async def drain(self, timeout_s: float) -> None:
        """Close idle connections, and the others after their responses or ``timeout_s`` seconds."""
        if self._loading is not None:
            self._loading.cancel()
        self._abort_waiting()
        if self._loaded is not None:
            await self._loaded.drain(timeout_s)


class _WaitingConnection(asyncio.Protocol):
    """Keeps the first bytes of a connection, and reads no more."""

    transport: asyncio.Transport

    def __init__(self, waiting: set[_WaitingConnection]) -> None:
        self._waiting = waiting
        self._received = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self._waiting.add(self)

    def data_received(self, data: bytes) -> None:
        self._received += data
        self.transport.pause_reading()

    def connection_lost(self, _: Exception | None) -> None:
        self._waiting.discard(self)

    def continue_with(self, protocol: asyncio.Protocol) -> None:
        """Pass the connection and its bytes to another protocol."""
        if self.transport.is_closing():
            return
        self.transport.set_protocol(protocol)
        protocol.connection_made(self.transport)
        if self._received:
            self.transport.resume_reading()
            protocol.data_received(self._received)
