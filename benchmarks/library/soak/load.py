"""The calls of the soak test. They are concurrent, so that the members apply them in batches."""

from __future__ import annotations

import asyncio
import random
import uuid
from collections.abc import AsyncIterator, Awaitable, Sequence
from typing import Any, Final

from benchmarks.library.soak.shop import ROWS, Shop
from consensus import Client, proxy, with_options
from statemachines import Database, subscribe

TIMEOUT_S: Final = 120
SHORT_CLIENTS: Final = 50
"""In each round. The group's records of 10,000 clients are full after half a million calls."""


class Load:
    """Rounds of 2,500 calls."""

    def __init__(self, client: Client, endpoints: Sequence[str]) -> None:
        self._endpoints = endpoints
        self._shop: Any = proxy(client, Shop, timeout_s=TIMEOUT_S)
        self._database: Any = proxy(client, Database, timeout_s=TIMEOUT_S)
        self.consumed_events = 0

    async def rounds(self, calls: int) -> AsyncIterator[int]:
        """Make at least so many calls, and yield their number after each round."""
        await self._database.execute.aio("CREATE TABLE notes (id INTEGER PRIMARY KEY, note TEXT)")
        total = 0
        while total < calls:
            total += len(await asyncio.gather(*self._round()))
            yield total

    async def consume(self) -> None:
        """Handle one event of each round, and skip the others. A handled event costs a commit."""
        async for _ in subscribe(self._shop, str, name="soak", ttl_s=TIMEOUT_S):
            self.consumed_events += 1

    def _round(self) -> list[Awaitable[object]]:
        mix = [
            (1419, self._shop.sell.aio),
            (650, self._sell_with_key),
            (300, self._shop.announce.aio),
            (1, lambda item: self._shop.announce.aio(str(item))),
            (30, self._shop.announce_later.aio),
            (20, self._shop.sold.aio),
            (25, self._write_sql),
            (5, self._read_sql),
            (SHORT_CLIENTS, self._sell_with_new_client),
        ]
        return [call(random.randrange(ROWS)) for count, call in mix for _ in range(count)]

    async def _sell_with_key(self, item: int) -> None:
        await with_options(self._shop, idempotency_key=str(uuid.uuid4())).sell.aio(item)

    async def _sell_with_new_client(self, item: int) -> None:
        async with Client([random.choice(self._endpoints)]) as client:
            await proxy(client, Shop, timeout_s=TIMEOUT_S).sell.aio(item)

    async def _write_sql(self, item: int) -> None:
        await self._database.execute.aio(
            "REPLACE INTO notes VALUES (?, ?)", [item, uuid.uuid4().hex]
        )

    async def _read_sql(self, item: int) -> None:
        await self._database.query.aio("SELECT note FROM notes WHERE id = ?", [item])
