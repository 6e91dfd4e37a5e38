"""The shop's web application. Each worker is a client; docs/library/HOSTING.md has the commands."""

import os
from collections.abc import AsyncIterator
from typing import Annotated
from uuid import UUID

from fastapi import FastAPI, Header, Request
from fastapi.responses import JSONResponse, StreamingResponse

from consensus import (
    ConsensusError,
    EventsCompacted,
    InvalidValue,
    Refused,
    SyncClient,
    events,
    proxy,
    with_options,
)
from examples.shop.machine import Line, Order, OutOfStock, Shop, UnknownOrder

client = SyncClient(os.environ["RAFTYARD_ENDPOINTS"], secret=os.environ["RAFTYARD_SECRET"])
shop = proxy(client, Shop, timeout_s=20)
app = FastAPI()


@app.post("/stock")
async def restock(line: Line) -> int:
    return await shop.restock.aio(line)


@app.get("/stock/{item}")
async def available(item: str) -> int:
    return await shop.available.aio(item)


@app.post("/orders", status_code=201)
async def buy(line: Line, idempotency_key: Annotated[UUID | None, Header()] = None) -> Order:
    """A request that is repeated with the same Idempotency-Key returns the first order."""
    key = str(idempotency_key) if idempotency_key else None
    return await with_options(shop, idempotency_key=key).buy.aio(line)


@app.get("/orders/{order_id}")
async def order(order_id: UUID) -> Order:
    return await shop.order.aio(order_id)


@app.get("/live/stock/{item}")
async def live_stock(item: str) -> StreamingResponse:
    """Server-sent events: the number available, now and whenever it changes."""

    async def lines() -> AsyncIterator[str]:
        async with shop.available.watch(item) as counts:
            async for count in counts:
                yield f"data: {count}\n\n"

    return StreamingResponse(lines(), media_type="text/event-stream")


@app.get("/live/orders")
async def live_orders(last_event_id: Annotated[int, Header(ge=0)] = 0) -> StreamingResponse:
    """Server-sent events: each order once. A browser that reconnects continues where it was."""

    async def lines() -> AsyncIterator[str]:
        try:
            async with events(shop, Order, after=last_event_id) as orders:
                async for position, each in orders:
                    yield f"id: {position}\ndata: {each.model_dump_json()}\n\n"
        except EventsCompacted:
            yield "id: 0\nevent: missed\ndata: reload\n\n"

    return StreamingResponse(lines(), media_type="text/event-stream")


@app.exception_handler(OutOfStock)
async def out_of_stock(_: Request, error: OutOfStock) -> JSONResponse:
    return JSONResponse({"out_of_stock": error.args[0]}, status_code=409)


@app.exception_handler(UnknownOrder)
async def unknown_order(_: Request, error: UnknownOrder) -> JSONResponse:
    return JSONResponse({"unknown_order": error.args[0]}, status_code=404)


@app.exception_handler(Refused)
async def refused(_: Request, error: Refused) -> JSONResponse:
    """For example, the Idempotency-Key belongs to another order."""
    return JSONResponse({"error": str(error)}, status_code=422)


@app.exception_handler(ConsensusError)
async def unavailable(_: Request, error: ConsensusError) -> JSONResponse:
    # After InvalidValue the call has run, and 503 would invite a retry.
    status = 500 if isinstance(error, InvalidValue) else 503
    return JSONResponse({"error": str(error)}, status_code=status)
