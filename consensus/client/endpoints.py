"""The members that a client knows: connects to one, and to the next when that one fails."""

from __future__ import annotations

import asyncio
import contextlib
import math
import ssl
import time
from collections.abc import Sequence
from functools import cached_property, partial
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import urlsplit

from consensus.calls.links import Link, Route
from consensus.client.connection import ClientConnection
from consensus.client.dialer import CONNECT_TIMEOUT_S, Dial, Dialer, RemoteLink
from consensus.client.failures import (
    CLOSED,
    TIMEOUT,
    Failure,
    Reason,
    classify,
    explain,
    refuses_requests,
)
from consensus.client.frames import DEAD_HOST_S
from consensus.client.history import EndpointHistory
from consensus.client.http import HttpLink, new_pool
from consensus.client.refusals import Refusals
from consensus.errors import (
    ConfigError,
    ConsensusError,
    NotLeader,
    Stopped,
)
from consensus.runtime.net.connections import open_socket
from consensus.runtime.net.resolver import known_addresses, resolve

if TYPE_CHECKING:
    import httpx

DIAL_TIMEOUT_S: Final = 10.0
"""Seconds for the lookup and the handshakes, unless the call has a longer timeout."""
EXAMINE_S: Final = 10.0
"""An endpoint is examined so rarely, because that delays a call, and takes a balancer's turn."""


class ClientConfig(NamedTuple):
    """The URLs of members, the TLS context, and what to check if a member refuses the client."""

    endpoints: Sequence[str]
    tls: ssl.SSLContext
    credentials_hint: str


class _Current:
    """The place of the endpoint that a client uses, and the history of each endpoint."""

    def __init__(self, endpoints: Sequence[str]) -> None:
        self.place = 0
        self.left_overloaded_s = -math.inf
        self.histories = [EndpointHistory(endpoint) for endpoint in endpoints]
        self.refusals = Refusals(endpoints)
        self._unused_hosts = [urlsplit(endpoint).hostname or "" for endpoint in endpoints[1:]]

    def look_up_early(self) -> None:
        """Begin the lookups once, because the name server may fail together with a member."""
        while self._unused_hosts:
            known_addresses(self._unused_hosts.pop())


class Endpoints(Route):
    """The connections of a client in one process and event loop."""

    is_remote = True
    connection_class = ClientConnection

    def __init__(self, config: ClientConfig, shared: Endpoints | None = None) -> None:
        self._config = config
        self._current: _Current = shared._current if shared else _Current(config.endpoints)
        self._dialers = [
            Dialer(history, partial(self._dial, place), self._current.refusals)
            for place, history in enumerate(self._current.histories)
        ]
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
        dialer = self._dialers[place]
        try:
            link = dialer.current() if dialer.last_waiter is None else None
            return link or await dialer.connect(timeout_s)
        except NotLeader as error:
            self._leave(place)
            # The last attempt may have met a member that is down, which says least about the cause.
            others = [each.obstacle() for each in self._dialers if each is not dialer]
            endpoint = self._config.endpoints[place]
            own = dialer.obstacle() and str(error)  # otherwise its first dial is still running
            own = own or f"{endpoint} {explain(TIMEOUT, endpoint).text}"
            raise NotLeader(None, "; ".join([own, *filter(None, others)])) from None

    def failed(self, link: Link) -> None:
        if isinstance(link, ClientConnection) and not link.retire():
            return
        place = self._current.place
        if self._dialers[place].link is link:
            self._leave(place)

    def may_leave_overloaded(self, timeout_s: float) -> bool:
        """Allow it once per timeout. Moving at each rejection would fill every member's queue."""
        current, now_s = self._current, time.monotonic()
        if now_s < current.left_overloaded_s + timeout_s:
            return False
        current.left_overloaded_s = now_s
        return True

    async def diagnose(self, endpoint: str, error: Exception, began_s: float) -> Failure:
        """Classify the error of a request, and find out if a closed connection is a refusal."""
        if (failure := explain(classify(error), endpoint)) is not CLOSED:
            return failure
        history = self._current.histories[self._config.endpoints.index(endpoint)]
        if (now_s := time.monotonic()) > history.examined_s + EXAMINE_S:
            history.refuses = await refuses_requests(endpoint, self._config.tls, now_s - began_s)
            history.examined_s = time.monotonic()
        if not history.refuses:
            return failure
        is_secure = endpoint.startswith("https:")
        hint = self._config.credentials_hint if is_secure else "TLS (cacert or secret)"
        text = f"closed the connection; it may require {hint}, or be a peer port"
        return Failure(Reason.REFUSED, text)

    def abort(self) -> None:
        """Close the connections of calls at once; further calls raise ``Stopped``."""
        self._closed = True
        for dialer in self._dialers:
            dialer.abort()

    async def close(self) -> None:
        """Close all connections; further calls raise ``Stopped``."""
        self.abort()
        dials = [task for dialer in self._dialers for task in dialer.dials]
        await asyncio.gather(*dials, return_exceptions=True)
        if "http" in vars(self):
            await self.http.aclose()
        await asyncio.sleep(0)

    def _leave(self, place: int) -> None:
        if self._current.place == place:  # once for all calls that fail together
            self._current.place = (place + 1) % len(self._config.endpoints)

    def _end_search(self, place: int) -> None:
        """Use the endpoint whose dial has succeeded first, even if the calls have moved past it.

        A member with a backlog of handshakes is as silent as a frozen one, so the client has also
        dialled the next members. Those dials are cancelled before they cost a handshake each.

        A dial that only replaces a connection does not count. Its member may be refusing calls, and
        would keep the client from ever reaching a more distant member.
        """
        found, current = self._dialers[place], self._dialers[self._current.place]
        if found.is_connected() or current.is_connected():
            return
        self._current.place = place
        for dialer in self._dialers:
            if dialer is not found:
                dialer.cancel_dials()

    def _find_successor(self, place: int, needs_service: bool) -> bool:
        successor = self._dialers[place].successor
        if (
            isinstance(successor, ClientConnection)
            and not successor.transport.is_closing()
            and (successor.serves() or not needs_service)
        ):
            return True
        self._start_dial(place)
        return False

    def _start_dial(self, place: int) -> None:
        if not self._closed:
            self._dialers[place].dial()

    async def _dial(self, place: int, dial: Dial) -> RemoteLink | Failure:
        began_s = time.monotonic()
        timeout_s = min(max(DIAL_TIMEOUT_S, dial.timeout_s), DEAD_HOST_S)
        try:
            async with asyncio.timeout(timeout_s):
                return await self._connect(place, dial, timeout_s)
        except OSError as error:
            error.__traceback__ = None  # its frames form a cycle that would keep the TLS buffer
            return await self.diagnose(self._config.endpoints[place], error, began_s)
        except (ValueError, ConsensusError) as error:  # a malformed name, or a member that stops
            return Failure(Reason.UNREACHABLE, f"cannot be reached: {error}")

    async def _connect(self, place: int, dial: Dial, timeout_s: float) -> RemoteLink:
        began_s = time.monotonic()
        history = self._current.histories[place]
        endpoint = history.endpoint
        url = urlsplit(endpoint)
        connection = self.connection_class(endpoint, len(self._dialers) > 1, history)
        connection.leave = self.failed
        connection.find_successor = partial(self._find_successor, place)
        tls = self._config.tls if url.scheme == "https" else None
        host = url.hostname or ""
        # TCP's handshake is one of four round trips, and a new one notices a repaired link sooner.
        tcp_timeout_s = max(DIAL_TIMEOUT_S / 2, timeout_s / 4)
        self._current.look_up_early()
        addresses = history.sort(await resolve(host))
        connected = await open_socket(addresses, url.port or 0, tcp_timeout_s)
        with contextlib.suppress(OSError):  # the handshake reports a connection that was reset
            dial.address = connection.address = connected.getpeername()[0]
        if await connection.open(connected, tls, host):
            if connection.serves():
                self._end_search(place)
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
