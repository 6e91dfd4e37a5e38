"""The web service that is tested in the chaos guide. Each server process is a group member.

Start it once for each address::

    export MEMBERS=127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
    export ADDRESS=127.0.0.1:7001
    uvicorn examples.web.fastapi_app:app --port 8001
"""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import date

from fastapi import FastAPI, Request
from fastapi.responses import JSONResponse

from consensus import ConsensusError, Refused, Replica
from examples.web.errors import status_and_headers
from examples.web.visits import Visits

replica = Replica(os.environ["ADDRESS"], os.environ["MEMBERS"].split(","), switch_interval_s=0.0002)
visits = replica.replicate(Visits())


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[None]:
    async with replica:
        yield


app = FastAPI(lifespan=lifespan)


@app.post("/visits/{page}")
async def record(page: str) -> dict[str, int]:
    return {"today": await visits.record.aio(page, date.today())}


@app.get("/visits/{page}")
async def total(page: str) -> dict[str, int]:
    return {"total": await visits.total.aio(page)}


@app.exception_handler(Refused)
@app.exception_handler(ConsensusError)
async def unavailable(_: Request, error: Exception) -> JSONResponse:
    return JSONResponse({"error": str(error)}, *status_and_headers(error))
