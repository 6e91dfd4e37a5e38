"""The web example with a defect: a member that cannot reach a majority answers from a cache."""

import asyncio
import contextlib

from fastapi import FastAPI

from consensus import AsgiMiddleware, ConsensusError
from examples.web.fastapi_app import record, replica, visits

app = FastAPI()
app.add_middleware(AsgiMiddleware, replica=replica, client_port=None)
app.post("/visits/{page}")(record)
cache: dict[str, int] = {}


@app.get("/visits/{page}")
async def total(page: str) -> dict[str, int]:
    with contextlib.suppress(TimeoutError, ConsensusError):
        cache[page] = await asyncio.wait_for(visits.total.aio(page), 0.2)
    return {"total": cache.get(page, 0)}
