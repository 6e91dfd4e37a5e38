"""The asyncio client."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Self

from kvstore.client.auth import AuthCalls
from kvstore.client.connection import Connection
from kvstore.client.endpoints import DEFAULT_ENDPOINT, Tls
from kvstore.client.maintenance import MaintenanceCalls
from kvstore.client.recipes import RecipeCalls


class AsyncClient(RecipeCalls, MaintenanceCalls, AuthCalls):
    """A client for an etcd v3 cluster. Use it in one event loop at a time.

    Args:
        endpoints: addresses of members, ``host:port`` or ``http(s)://host:port``; the first that
            answers is used until it fails.
        timeout_s: default deadline of a call, failover included.
        dial_timeout_s: limit of opening a connection; one attempt may use a quarter of it.
        tls: certificates; also makes addresses without a scheme secure.
        user, password: for a cluster with authentication; ignored by others.

    Raises ``ValueError`` if an endpoint cannot be read.

    >>> async with AsyncClient(["10.0.1.10:2379", "10.0.1.11:2379"]) as client:
    ...     await client.put("/config/title", "Welcome")
    ...     print(await client.get("/config/title"))
    """

    def __init__(
        self,
        endpoints: str | Sequence[str] = DEFAULT_ENDPOINT,
        *,
        timeout_s: float = 5.0,
        dial_timeout_s: float = 2.0,
        tls: Tls | None = None,
        user: str | None = None,
        password: str | None = None,
    ) -> None:
        self.connection = Connection(
            endpoints,
            timeout_s=timeout_s,
            dial_timeout_s=dial_timeout_s,
            tls=tls,
            user=user,
            password=password,
        )
        """The ``Connection`` that all calls use. It can send requests that have no method here."""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connections and cancel calls in progress."""
        await self.connection.close()
