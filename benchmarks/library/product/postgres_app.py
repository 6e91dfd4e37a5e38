"""The routes of ``examples/product`` on PostgreSQL. Each request takes one round trip."""

import json
import os
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager
from typing import Annotated
from uuid import UUID, uuid4

import asyncpg
from fastapi import FastAPI, Header, HTTPException
from shop import Line, Order

from benchmarks.library.product.rendering import router


async def _keep_session(connection: object) -> None:
    """Replace the pool's reset of a connection, which would cost a second round trip."""


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncGenerator[None]:
    async with asyncpg.create_pool(os.environ["SHOP_DSN"], reset=_keep_session) as app.state.pool:
        yield


app = FastAPI(lifespan=lifespan)
RequestId = Annotated[str, Header(min_length=1, max_length=100)]


@app.post("/orders/{customer}")
async def place(customer: str, lines: list[Line], request_id: RequestId) -> UUID:
    values = uuid4(), request_id, customer, json.dumps([line.model_dump() for line in lines])
    try:
        order_id: UUID = await app.state.pool.fetchval("SELECT place($1, $2, $3, $4)", *values)
    except asyncpg.RaiseError as error:
        raise HTTPException(409, str(error)) from None
    return order_id


@app.get("/orders/{customer}")
async def orders(customer: str) -> list[Order]:
    select = "SELECT lines, placed, paid FROM orders WHERE customer = $1 ORDER BY placed"
    return [
        Order(customer=customer, lines=json.loads(lines), placed=placed, paid=paid)
        for lines, placed, paid in await app.state.pool.fetch(select, customer)
    ]


@app.post("/bench/restock")
async def add_item(line: Line) -> None:
    await app.state.pool.execute("INSERT INTO stock VALUES ($1, $2)", line.item, line.count)


@router.post("/stock")
async def total_stock(items: list[str]) -> int:
    select = "SELECT coalesce(sum(available), 0) FROM stock WHERE item = ANY($1)"
    return int(await app.state.pool.fetchval(select, items))


app.include_router(router)
