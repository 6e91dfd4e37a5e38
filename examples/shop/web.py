"""The web API of the shop. It keeps no state."""

import os
from typing import Annotated
from uuid import UUID

from fastapi import FastAPI, Header
from fastapi.responses import JSONResponse
from shop import Line, Shop

from consensus import AsgiMiddleware, SyncClient, proxy, with_options

client = SyncClient(os.environ["RAFTYARD_ENDPOINTS"], secret=os.environ.get("RAFTYARD_SECRET"))
shop = proxy(client, Shop, timeout_s=60)  # outlasts the restarts of a deployment
app = FastAPI()
app.add_middleware(AsgiMiddleware)


@app.post("/orders/{customer}")
async def place(customer: str, lines: list[Line], request_id: Annotated[str, Header()]) -> UUID:
    once = with_options(shop, idempotency_key=request_id)
    return await once.place.aio(customer, lines)


@app.get("/orders/{customer}")
async def orders(customer: str, after: str | None = None):
    try:
        page, cursor = await shop.newest.aio(customer, after)
    except ValueError as error:  # a wrong cursor
        return JSONResponse({"error": str(error)}, 400)
    return {"orders": page, "next": cursor}
