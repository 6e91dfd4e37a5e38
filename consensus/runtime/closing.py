"""Closes servers and connections that asyncio would leave to the garbage collector."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from typing import Final

ACCEPT_ITERATIONS: Final = 3
"""Iterations of the loop between ``accept`` and the call of a connection's protocol."""


async def close_servers(servers: Sequence[asyncio.Server]) -> None:
    """Close servers after the connections that they have just accepted have reached their protocol.

    ``Server.close`` alone leaves these open, without a protocol.
    """
    loop = asyncio.get_running_loop()
    try:
        if isinstance(loop, asyncio.SelectorEventLoop):
            for server in servers:
                for listening in server.sockets:
                    loop.remove_reader(listening.fileno())
            for _ in range(ACCEPT_ITERATIONS):
                await asyncio.sleep(0)
    finally:
        for server in servers:
            server.close()


async def abort_connections() -> None:
    """End all connections of a loop that is about to end, such as those in a TLS shutdown."""
    for transport in list(getattr(asyncio.get_running_loop(), "_transports", {}).values()):
        with contextlib.suppress(AttributeError):  # it is closed already
            transport.abort()
    await asyncio.sleep(0)
