"""The unchanged app of ``examples/product``, with additional routes for the benchmark."""

import asyncio
from importlib import import_module
from typing import Any

from benchmarks.library.product.older_releases import add_middleware_if_missing
from benchmarks.library.product.rendering import router

add_middleware_if_missing()
server = import_module("shop_server")


@router.get("/tolerated-failures")
async def tolerated_failures() -> int:
    return (await server.replica.report.aio()).tolerated_failures or 0


@router.post("/restock")
async def restock(line: dict[str, Any]) -> None:
    await server.shop.restock.aio(server.Line(**line))


@router.post("/lead")
async def become_leader() -> None:
    await server.replica.transfer_leadership.aio(server.replica.name)


@router.post("/stock")
async def total_stock(items: list[str]) -> int:
    return sum(await asyncio.gather(*map(server.shop.available.aio, items)))


app = server.app
app.include_router(router)
