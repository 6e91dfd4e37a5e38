"""Sends HTTP requests to an address of a name at which a member answers.

httpx takes the first address that accepts a connection, which the host of a frozen member also
does. A GET changes nothing, so this transport repeats it at further addresses until one answers.
Other requests are sent once, to the address that has answered last. An operation therefore reaches
the member whose health it has checked.

httpx gets only IP addresses. Given a name, it would look it up again, and fail while the name
server is slow or down.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from typing import Any, Final

import httpx

from consensus.client.failures import Reason, classify
from consensus.runtime.net.connections import open_socket
from consensus.runtime.net.resolver import AddressOrder, resolve

NEXT_ADDRESS_S: Final = 1.0
"""Seconds without an answer after which a GET is also sent to the next address."""


class FailoverTransport(httpx.AsyncBaseTransport):
    """Keeps a pool for each endpoint, because a TLS connection is verified for only one name."""

    def __init__(self, tls: ssl.SSLContext) -> None:
        self._tls = tls
        self._pools: dict[bytes, _EndpointPool] = {}

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        endpoint = request.url.netloc
        if endpoint not in self._pools:
            self._pools[endpoint] = _EndpointPool(self._tls)
        return await self._pools[endpoint].send(request)

    async def aclose(self) -> None:
        for pool in list(self._pools.values()):
            await pool.transport.aclose()


class _EndpointPool:
    def __init__(self, tls: ssl.SSLContext) -> None:
        self.transport = httpx.AsyncHTTPTransport(verify=tls, trust_env=False)
        self._order = AddressOrder()
        self._answering: str | None = None

    async def send(self, request: httpx.Request) -> httpx.Response:
        addresses = await _addresses_of(request)
        if len(addresses) > 1 and request.method == "GET":
            if self._answering and request.headers.get("Connection") == "close":
                self._order.avoid(self._answering)  # the caller asks for another member
            return await self._first_response(request, self._order.sort(addresses))
        if len(addresses) == 1:
            return await self._send_to(addresses[0], request)
        if self._answering and self._answering in addresses:
            with contextlib.suppress(httpx.ConnectError, httpx.ConnectTimeout):  # nothing was sent
                return await self._send_or_avoid(self._answering, request)
        address = await _first_to_accept(request, self._order.sort(addresses))
        return await self._send_or_avoid(address, request)

    async def _send_or_avoid(self, address: str, request: httpx.Request) -> httpx.Response:
        """The host of a frozen member accepts connections, but neither TLS nor HTTP answers."""
        self._answering = address
        try:
            return await self._send_to(address, request)
        except httpx.ConnectError, httpx.ConnectTimeout, httpx.WriteTimeout, httpx.ReadTimeout:
            self._answering = None
            self._order.avoid(address)
            raise

    async def _first_response(self, request: httpx.Request, addresses: list[str]) -> httpx.Response:
        attempts: dict[asyncio.Task[httpx.Response], str] = {}
        errors: list[BaseException] = []
        try:
            async with asyncio.timeout(request.extensions["timeout"]["read"]):
                while addresses or attempts:
                    if addresses:
                        address = addresses.pop(0)
                        attempts[asyncio.create_task(self._read(address, request))] = address
                    done, _ = await asyncio.wait(
                        attempts, timeout=NEXT_ADDRESS_S, return_when=asyncio.FIRST_COMPLETED
                    )
                    for attempt in done:
                        address = attempts.pop(attempt)
                        if (error := attempt.exception()) is None:
                            self._answering = address
                            return attempt.result()
                        self._order.avoid(address)
                        errors.append(error)
        except TimeoutError:
            raise httpx.ReadTimeout("no address has answered in time") from None
        finally:
            for attempt, address in attempts.items():
                self._order.avoid(address)
                attempt.cancel()
            await asyncio.gather(*attempts, return_exceptions=True)
        # A refused certificate explains more than an address at which nothing listens.
        raise min(errors, key=lambda error: classify(error).reason is Reason.UNREACHABLE)

    async def _read(self, address: str, request: httpx.Request) -> httpx.Response:
        """Read a whole response, so that a superfluous one holds no connection."""
        async with contextlib.aclosing(await self._send_to(address, request)) as response:
            await response.aread()
        return response

    async def _send_to(self, address: str, request: httpx.Request) -> httpx.Response:
        addressed = httpx.Request(
            request.method,
            request.url.copy_with(host=address),
            headers=request.headers,
            stream=request.stream,
            extensions={**request.extensions, "sni_hostname": request.url.raw_host.decode()},
        )
        return await self._send_once(addressed)

    async def _send_once(self, request: httpx.Request) -> httpx.Response:
        """Close a new connection at a cancellation. httpx leaves it open during a TLS handshake."""
        streams = []

        async def note_stream(event: str, details: dict[str, Any]) -> None:
            if event == "connection.connect_tcp.complete":
                streams.append(details["return_value"])

        request.extensions = {**request.extensions, "trace": note_stream}
        try:
            return await self.transport.handle_async_request(request)
        except asyncio.CancelledError:
            for stream in streams:
                await stream.aclose()
            raise


async def _first_to_accept(request: httpx.Request, addresses: list[str]) -> str:
    """Try the addresses side by side, so that a dead one does not use up the timeout."""
    port = request.url.port or (443 if request.url.scheme == "https" else 80)
    try:
        with await open_socket(addresses, port, request.extensions["timeout"]["connect"]) as found:
            return str(found.getpeername()[0])
    except TimeoutError as error:
        raise httpx.ConnectTimeout(str(error)) from error
    except OSError as error:
        raise httpx.ConnectError(str(error)) from error


async def _addresses_of(request: httpx.Request) -> list[str]:
    try:
        async with asyncio.timeout(request.extensions["timeout"]["connect"]):
            return await resolve(request.url.raw_host.decode())
    except TimeoutError:
        raise httpx.ConnectTimeout("the host name was not resolved in time") from None
    except (OSError, UnicodeError) as error:
        raise httpx.ConnectError(str(error)) from None
