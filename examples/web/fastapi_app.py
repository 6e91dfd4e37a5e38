"""The web service that is tested in the chaos guide. Each server process is a group member.

Start it once for each address::

    export MEMBERS=127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
    export ADDRESS=127.0.0.1:7001
    uvicorn examples.web.fastapi_app:app --port 8001
"""

import os
from datetime import date

from fastapi import FastAPI

from consensus import AsgiMiddleware, Replica
from examples.web.visits import Visits

replica = Replica(os.environ["ADDRESS"], os.environ["MEMBERS"].split(","), switch_interval_s=0.0002)
visits = replica.replicate(Visits())
app = FastAPI()
# The three servers share a host, so they cannot all have the default client port.
app.add_middleware(AsgiMiddleware, replica=replica, client_port=None)


@app.post("/visits/{page}")
async def record(page: str) -> dict[str, int]:
    return {"today": await visits.record.aio(page, date.today())}


@app.get("/visits/{page}")
async def total(page: str) -> dict[str, int]:
    return {"total": await visits.total.aio(page)}
