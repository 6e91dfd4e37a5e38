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
    """An asyncio client for an etcd v3 cluster. Use it in only one event loop at a time.

    Args:
        endpoints: the members' addresses, as ``host:port`` or ``http(s)://host:port``. The client
            uses the first member that responds, until that member fails.
        timeout_s: the default timeout for a call, including any failover.
        dial_timeout_s: the timeout for establishing a connection. A call tries the next
            endpoint after a quarter of it.
        tls: the TLS options. If you pass them, addresses without a scheme use TLS too.
        user, password: the credentials. They are ignored if the cluster has authentication
            disabled.

    Raises ``ValueError`` if an endpoint cannot be parsed.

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
        """The underlying ``Connection``. Use it for requests that this client has no method for."""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connections and cancel calls in progress."""
        await self.connection.close()
