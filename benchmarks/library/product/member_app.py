"""The unchanged app of ``examples/product``, with additional routes for the benchmark."""

import asyncio
import os
from functools import partial
from importlib import import_module
from unittest.mock import patch

from benchmarks.library.product.rendering import router
from consensus import Replica

# The other members connect through an address that adds a delay, and on which nobody can listen.
with patch.object(Replica, "open", partial(Replica.open, listen=os.environ["SHOP_LISTEN"])):
    server = import_module("shop_server")


@router.post("/lead")
async def become_leader() -> None:
    await server.replica.transfer_leadership.aio(server.replica.name)


@router.post("/stock")
async def total_stock(items: list[str]) -> int:
    return sum(await asyncio.gather(*map(server.shop.available.aio, items)))


app = server.app
app.include_router(router)
