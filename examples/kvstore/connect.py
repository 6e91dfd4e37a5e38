"""Connects the examples to a cluster, and reports connection errors."""

from __future__ import annotations

import argparse
import asyncio
import sys
from collections.abc import Awaitable, Callable

from kvstore.client import AsyncClient, EtcdError

ENDPOINTS = "localhost:2379"


def run(example: Callable[[AsyncClient], Awaitable[None]]) -> None:
    """Run ``example`` with the endpoints from the command line; `make run` starts a cluster."""
    parser = argparse.ArgumentParser(description=example.__doc__)
    parser.add_argument("endpoints", nargs="?", default=ENDPOINTS, help="HOST:PORT,HOST:PORT,...")
    endpoints = parser.parse_args().endpoints.split(",")

    async def connected() -> None:
        async with AsyncClient(endpoints) as client:
            await example(client)

    try:
        asyncio.run(connected())
    except (EtcdError, ValueError) as error:
        sys.exit(f"{parser.prog}: {error}. Is kvstore running there? Start it with `make run`.")
