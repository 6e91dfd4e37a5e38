"""The web example with a defect: a member that cannot reach a majority answers from a cache."""

import asyncio
import contextlib

from fastapi import FastAPI

from consensus import ConsensusError
from examples.web.fastapi_app import lifespan, record, unavailable, visits

app = FastAPI(lifespan=lifespan, exception_handlers={ConsensusError: unavailable})
app.post("/visits/{page}")(record)
cache: dict[str, int] = {}


@app.get("/visits/{page}")
async def total(page: str) -> dict[str, int]:
    with contextlib.suppress(TimeoutError, ConsensusError):
        cache[page] = await asyncio.wait_for(visits.total.aio(page), 0.2)
    return {"total": cache.get(page, 0)}
