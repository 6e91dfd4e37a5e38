"""The client port and the metrics port of a member."""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import Sequence
from typing import Final

from consensus.errors import ConfigError
from consensus.hosting.application import ClientApplication
from consensus.hosting.exposure import warn_if_unprotected
from consensus.hosting.monitoring import MonitoringApplication
from consensus.hosting.runner import Runner
from consensus.remote.server import CallServer
from consensus.runtime import forksafety
from consensus.runtime.addresses import split_address
from consensus.runtime.closing import close_servers
from consensus.runtime.http1 import App, Http1
from consensus.runtime.sockets import listen

STOP_TIMEOUT_S: Final = 2.0


class _HttpPort:
    """Serves an ASGI application; ``purpose`` describes the port in errors."""

    def __init__(
        self, app: App, addresses: Sequence[str], tls: ssl.SSLContext | None, purpose: str
    ) -> None:
        self._http1 = Http1(app)
        self._addresses = addresses
        self.tls = tls
        self._purpose = purpose
        self._sockets: list[socket.socket] = []
        self._servers: list[asyncio.Server] = []

    def bind(self) -> None:
        for address in self._addresses:
            try:
                self._sockets.append(listen(*split_address(address, listen=True)))
            except OSError as error:
                self.close()
                reason = error.strerror or error
                raise ConfigError(
                    f"cannot listen for {self._purpose} on {address}: {reason}"
                ) from None
            forksafety.close_in_children(self._sockets[-1].fileno())

    async def start(self) -> None:
        loop = asyncio.get_running_loop()
        for bound in self._sockets:
            server = await loop.create_server(
                self._protocol, sock=bound, ssl=self.tls, backlog=socket.SOMAXCONN
            )
            self._servers.append(server)

    async def stop(self) -> None:
        await close_servers(self._servers)
        self.close()
        await self._drain()

    def close(self) -> None:
        """Accept no further connections."""
        for server in self._servers:
            server.close()
        for bound in self._sockets:
            bound.close()

    async def _drain(self) -> None:
        await self._http1.drain(STOP_TIMEOUT_S)

    def _protocol(self) -> asyncio.Protocol:
        return self._http1.protocol()


class MetricsPort(_HttpPort):
    """Serves only health and metrics, in plain HTTP, for probes that have no credentials."""

    def __init__(self, runner: Runner, addresses: Sequence[str]) -> None:
        super().__init__(MonitoringApplication(runner), addresses, None, "metrics")


class ClientPort(_HttpPort):
    """Serves the HTTP API, and the protocol to which Python clients upgrade their connections."""

    def __init__(
        self, runner: Runner, addresses: Sequence[str], tls: ssl.SSLContext | None = None
    ) -> None:
        super().__init__(ClientApplication(runner), addresses, tls, "clients")
        self._calls = CallServer(runner.link)

    async def start(self) -> None:
        for address in self._addresses:
            warn_if_unprotected("client", address, self.tls)
        await super().start()

    async def _drain(self) -> None:
        await asyncio.gather(self._calls.close(), super()._drain())

    def _protocol(self) -> asyncio.Protocol:
        return self._calls.protocol(self._http1.protocol)
