"""Observes TCP ports whose protocol is unknown."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from consensus.runtime.net.addresses import split_address

CONNECT_TIMEOUT_S: Final = 1.0
STAYS_OPEN_S: Final = 0.05
_LISTENING: Final = "0A"


async def accepts_connections(address: str) -> bool:
    """Return whether a connection stays open. A relay closes it if nothing listens behind it."""
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            reader, writer = await asyncio.open_connection(*split_address(address))
        with contextlib.closing(writer), contextlib.suppress(TimeoutError):
            async with asyncio.timeout(STAYS_OPEN_S):
                return bool(await reader.read(1))
    except OSError:
        return False
    return True


def connections(addresses: Iterable[str]) -> set[tuple[str, str]]:
    """Return the two ends of each open or recently closed connection of these local ports.

    A closed connection is listed for a minute, also if its port now belongs to another server.
    """
    suffixes = tuple(f":{split_address(address)[1]:04X}" for address in addresses)
    found = set()
    for line in Path("/proc/net/tcp").read_text().splitlines()[1:]:
        _, local, remote, state, *_ = line.split()
        if state != _LISTENING and (local.endswith(suffixes) or remote.endswith(suffixes)):
            found.add((local, remote))
    return found
