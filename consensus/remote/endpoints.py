"""The members that a client knows: connects to one, and to the next when that one fails."""

from __future__ import annotations

import asyncio
import ssl
import time
from collections.abc import Sequence
from functools import cached_property
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import urlsplit

from consensus.calls.links import Link, Route
from consensus.errors import (
    ConfigError,
    ConsensusError,
    NotLeader,
    Stopped,
)
from consensus.remote.connection import ClientConnection
from consensus.remote.frames import DEAD_HOST_S
from consensus.remote.http import HttpLink, new_pool, reason_of
from consensus.runtime.connections import open_socket
from consensus.runtime.resolver import resolve

if TYPE_CHECKING:
    import httpx

CONNECT_TIMEOUT_S: Final = 1.0
"""Seconds that a call waits for a new connection before it tries another member."""
DIAL_TIMEOUT_S: Final = 10.0
"""Seconds for the lookup and the handshakes, unless the call has a longer timeout. After
``CONNECT_TIMEOUT_S`` they continue while calls try another member."""
HTTP_ONLY_S: Final = 10.0
"""Seconds until a member that answered HTTP only is asked again: it may have been upgraded."""


class ClientConfig(NamedTuple):
    """The URLs of members, the TLS context, and what to check if a member refuses the client."""

    endpoints: Sequence[str]
    tls: ssl.SSLContext
    credentials_hint: str


class _Current:
    """The place of the member that a client uses, in the list of its endpoints."""

    place = 0


class Endpoints(Route):
    """The connections of a client in one process and event loop."""

    is_remote = True
    connection_class = ClientConnection

    def __init__(self, config: ClientConfig) -> None:
        self._config = config
        self._current = _Current()
        self._links: dict[int, ClientConnection | HttpLink] = {}
        self._dialling: dict[int, asyncio.Task[None]] = {}
        self._failures: dict[int, str] = {}
        self._closed = False

    @cached_property
    def http(self) -> httpx.AsyncClient:
        """The connections for HTTP requests."""
        return new_pool(self._config.tls)

    def check_open(self) -> None:
        """Raise ``Stopped`` after ``close``."""
        if self._closed:
            raise Stopped("the client was closed")

    async def choose(self, timeout_s: float) -> Link:
        if self._closed:
            self.check_open()
        place = self._current.place
        if (link := self._usable(place)) is not None:
            return link
        dialling = self._dialling.get(place)
        if dialling is None or dialling.done():
            dialling = self._dialling[place] = asyncio.create_task(self._dial(place, timeout_s))
        await asyncio.wait([dialling], timeout=min(timeout_s, CONNECT_TIMEOUT_S))
        if (link := self._usable(place)) is not None:
            return link
        self._leave(place)
        failure = self._failures.get(place, "cannot be reached: no answer in time")
        raise NotLeader(None, f"{self._config.endpoints[place]} {failure}")

    def failed(self, link: Link) -> None:
        if self._links.get(place := self._current.place) is link:
            self._leave(place)

    async def close(self) -> None:
        """Close all connections; further calls raise ``Stopped``."""
        self._closed = True
        for task in self._dialling.values():
            task.cancel()
        await asyncio.gather(*self._dialling.values(), return_exceptions=True)
        for link in self._links.values():
            if isinstance(link, ClientConnection):
                link.transport.abort()
        if "http" in vars(self):
            await self.http.aclose()
        await asyncio.sleep(0)

    def _leave(self, place: int) -> None:
        if self._current.place == place:  # once for all calls that fail together
            self._current.place = (place + 1) % len(self._config.endpoints)

    def _usable(self, place: int) -> ClientConnection | HttpLink | None:
        link = self._links.get(place)
        if isinstance(link, HttpLink):
            return link if time.monotonic() < link.created_s + HTTP_ONLY_S else None
        return None if link is None or link.transport.is_closing() else link

    async def _dial(self, place: int, timeout_s: float) -> None:
        endpoint = self._config.endpoints[place]
        timeout_s = min(max(DIAL_TIMEOUT_S, timeout_s), DEAD_HOST_S)
        try:
            async with asyncio.timeout(timeout_s):
                self._links[place] = await self._connect(endpoint, timeout_s)
            self._failures.pop(place, None)
        except ConnectionResetError:
            secure = endpoint.startswith("https:")
            hint = self._config.credentials_hint if secure else "TLS (cacert or secret)"
            self._failures[place] = (
                f"closed the connection; it may require {hint}, or be a peer port"
            )
        except (OSError, ValueError, ConsensusError) as error:
            self._failures[place] = f"cannot be reached: {reason_of(error)}"

    async def _connect(self, endpoint: str, timeout_s: float) -> ClientConnection | HttpLink:
        url, began_s = urlsplit(endpoint), time.monotonic()
        connection = self.connection_class(endpoint, len(self._config.endpoints) > 1)
        connection.leave = self.failed
        tls = self._config.tls if url.scheme == "https" else None
        host = url.hostname or ""
        # TCP's handshake is one of four round trips, and a new one notices a repaired link sooner.
        tcp_timeout_s = max(DIAL_TIMEOUT_S / 2, timeout_s / 4)
        connected = await open_socket(await resolve(host), url.port or 0, tcp_timeout_s)
        if await connection.open(connected, tls, host):
            return connection
        return HttpLink(self.http, endpoint, CONNECT_TIMEOUT_S + time.monotonic() - began_s)


def endpoint_url(endpoint: str, tls: bool) -> str:
    """Return "host:port" or a URL as a URL; raise ``ConfigError`` if it is neither."""
    scheme = "https" if tls else "http"
    try:
        url = urlsplit(endpoint if "://" in endpoint else f"{scheme}://{endpoint}")
        if url.scheme in (scheme, "https") and url.hostname and url.port:
            return f"{url.scheme}://{url.netloc}"
    except ValueError:
        pass
    raise ConfigError(f"endpoint {endpoint!r} is not host:port or {scheme}://host:port")
