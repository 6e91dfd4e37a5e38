"""A discovery service with etcd's v2 API (``--discovery``)."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import httpx

from consensus.errors import ConfigError
from kvstore.flags.golang import shorten
from kvstore.server.discovery.settings import V2Discovery


class V2Service:
    """Implements ``kvstore.server.discovery.protocol.Service``."""

    flag = "discovery"

    def __init__(self, discovery: V2Discovery) -> None:
        self._url = discovery.token.rstrip("/")
        self.size_key = f"{self._url}/_config/size"
        proxy = discovery.proxy
        if proxy and "://" not in proxy:
            proxy = f"http://{proxy}"
        _check_url("discovery", self._url)
        if proxy:
            _check_url("discovery-proxy", proxy)
        self._via = " through --discovery-proxy" if proxy else ""
        try:
            transport = httpx.AsyncHTTPTransport(proxy=proxy or None)
        except (ValueError, ImportError) as error:
            raise ConfigError(f"--discovery-proxy: {error}") from None
        self._client = httpx.AsyncClient(
            transport=transport, timeout=discovery.request_timeout_s, follow_redirects=True
        )

    async def size(self) -> str | None:
        return await self._request("GET", self.size_key, lambda node: str(node["value"]))

    async def registrations(self) -> dict[str, str]:
        return await self._request("GET", self._url, _entries) or {}

    async def register(self, id: str, entry: str) -> None:
        # A plain PUT would create the key anew, and move it to the end of the order.
        exists = "true" if id in await self.registrations() else "false"
        await self._request("PUT", f"{self._url}/{id}?prevExist={exists}", dict, {"value": entry})

    async def close(self) -> None:
        await self._client.aclose()

    async def _request[Result](
        self,
        method: str,
        url: str,
        read: Callable[[Any], Result],
        form: dict[str, str] | None = None,
    ) -> Result | None:
        """Return what ``read`` finds in the node of the response; None if there is no such key."""
        try:
            response = await self._client.request(method, url, data=form)
        except (httpx.InvalidURL, httpx.UnsupportedProtocol) as error:
            raise ConfigError(f"--discovery: {shorten(self._url)!r} is no URL: {error}") from None
        except httpx.HTTPError as error:
            raise ConnectionError(
                f"{url}{self._via}: {str(error) or type(error).__name__}"
            ) from None
        status = response.status_code
        if status == httpx.codes.NOT_FOUND:
            return None
        if response.is_server_error or status in (
            httpx.codes.PRECONDITION_FAILED,
            httpx.codes.TOO_MANY_REQUESTS,
        ):
            raise ConnectionError(f"{url}{self._via}: status {status}")
        try:
            return read(response.json()["node"])
        except ValueError, KeyError, TypeError, AttributeError:
            raise ConfigError(
                f"--discovery: unexpected response from {url}{self._via}: status {status}, "
                f"{shorten(response.text)!r}"
            ) from None


def _check_url(flag: str, text: str) -> None:
    """Refuse a URL to which no attempt could connect. It is not shown: it may have a password."""
    try:
        url = httpx.URL(text)
        is_valid = bool(url.host) and 0 <= (url.port or 0) < 2**16
    except httpx.InvalidURL, ValueError:
        is_valid = False
    if not is_valid:
        raise ConfigError(f"--{flag}: invalid host or port; expected a URL like http://HOST:PORT")


def _entries(directory: Any) -> dict[str, str]:
    nodes = sorted(directory.get("nodes", ()), key=lambda node: int(node["createdIndex"]))
    return {
        node["key"].rpartition("/")[2]: str(node["value"]) for node in nodes if not node.get("dir")
    }
