"""Calls the JSON gateway of other members.

The gateway identifies users by tokens only. This member's certificate therefore opens the
connection, but gives the console's user no further permissions.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from google.protobuf import json_format

from consensus.client.failures import classify
from consensus.errors import ConfigError
from consensus.runtime.security.renewal import RenewingContext
from consensus.runtime.security.tls import TlsFiles, client_context
from kvstore.console.calls import UserCalls
from kvstore.errors import Code, EtcdError, Status
from kvstore.rpc.gateway import ROUTES

if TYPE_CHECKING:
    import httpx

PATHS: Final = {method: f"/v3/{route}" for route, method in ROUTES.items()}


class RemoteMembers:
    """Calls other members with the token of the console's user.

    Args:
        tls: the files of this member's client port.
        authorities: further certificates to trust.
    """

    def __init__(self, tls: TlsFiles, authorities: Sequence[Path | None] = ()) -> None:
        self._tls = tls
        self._authorities = [path for path in (tls.cert, *authorities) if path is not None]
        self._context: ssl.SSLContext | None = None
        self._loading = asyncio.Lock()

    async def call(
        self, calls: UserCalls, url: str, name: str, timeout_s: float, **fields: Any
    ) -> Any:
        """Like ``calls.unary``, on the member with this client URL."""
        method = calls.method(name)
        request = json_format.MessageToDict(method.request(**fields))
        response = await self._request(
            "POST", url, PATHS[method.path], timeout_s, json=request, headers=calls.metadata
        )
        try:
            body = response.json()
            if response.is_success:
                return json_format.ParseDict(body, method.response(), ignore_unknown_fields=True)
            raise EtcdError(Status(Code(body["code"]), body["message"]))
        except ValueError, KeyError, TypeError, json_format.ParseError:
            raise unavailable(url, "it does not serve the JSON gateway") from None

    async def metrics(self, url: str, timeout_s: float) -> str:
        """Return the metrics page of the member with this client URL."""
        response = await self._request("GET", url, "/metrics", timeout_s)
        if not response.is_success:
            raise unavailable(url, "it does not serve /metrics")
        return response.text

    async def _request(
        self, verb: str, url: str, path: str, timeout_s: float, **options: Any
    ) -> httpx.Response:
        try:
            async with self._loading:
                client = await asyncio.to_thread(self._client)
        except (ConfigError, OSError) as error:
            raise unavailable(url, str(error)) from error
        import httpx

        try:
            async with client:
                return await client.request(
                    verb, url.rstrip("/") + path, timeout=timeout_s, **options
                )
        except httpx.TimeoutException as error:
            raise unavailable(url, f"no answer in {timeout_s:g} s") from error
        except (httpx.HTTPError, OSError) as error:
            raise unavailable(url, classify(error).text) from error
        except httpx.InvalidURL as error:
            raise unavailable(url, str(error)) from error

    def _client(self) -> httpx.AsyncClient:
        """Return a client. Imports and certificates take too long for the event loop."""
        import httpx

        if self._context is None:
            self._context = RenewingContext.of(self._tls, self._load, self._authorities)
        return httpx.AsyncClient(verify=self._context, trust_env=False)

    def _load(self, files: TlsFiles) -> ssl.SSLContext:
        context = client_context(files)
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        context.load_default_certs()
        for path in self._authorities:
            context.load_verify_locations(path)
        return context


def unavailable(target: str, reason: str) -> EtcdError:
    """Return the error for a member that cannot be called."""
    return EtcdError(Status(Code.UNAVAILABLE, f"{target}: {reason}"))
