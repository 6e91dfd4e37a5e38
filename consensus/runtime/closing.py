"""Closes connections that asyncio would leave to the garbage collector."""

from __future__ import annotations

import asyncio
import contextlib


async def abort_connections() -> None:
    """End all connections of a loop that is about to end, such as those in a TLS shutdown."""
    for transport in list(getattr(asyncio.get_running_loop(), "_transports", {}).values()):
        with contextlib.suppress(AttributeError):  # it is closed already
            transport.abort()
    await asyncio.sleep(0)
