"""One server of the product: the shop's web API and a member in one process."""

import json
import logging
import os
import platform
import secrets
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager
from importlib.metadata import version
from pathlib import Path
from typing import Annotated, Any, Literal
from uuid import UUID

from fastapi import APIRouter, Depends, FastAPI, Header, HTTPException, Request
from fastapi.responses import JSONResponse, PlainTextResponse
from shop import Line, Order, Shop

import consensus
from consensus import ChangeRefused, ConsensusError, Consistency, Refused, Replica, with_options
from statemachines import Lease, Locks, singleton

logging.basicConfig(level=logging.INFO)
home, secret = Path(os.environ["SHOP_HOME"]), os.environ["SHOP_SECRET"]
replica = Replica.open(
    home / "data",
    address=os.environ.get("SHOP_ADDRESS") or None,
    members=json.loads(os.environ.get("SHOP_MEMBERS") or "{}"),
    secret=secret,
    backup_directory=home / "backups",
)
shop, locks = replica.replicate(Shop()), replica.replicate(Locks())


def report_stock(lease: Lease) -> None:
    logging.info("tea in stock: %d", shop.available("tea"))


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncGenerator[None]:
    async with replica, singleton(locks, "report", report_stock, interval_s=10):
        yield


def log_in(password: Annotated[str, Header()]) -> None:
    if not secrets.compare_digest(password.encode(), os.environ["SHOP_PASSWORD"].encode()):
        raise HTTPException(403)


app = FastAPI(lifespan=lifespan)
admin = APIRouter(prefix="/admin", dependencies=[Depends(log_in)])
RequestId = Annotated[str, Header(min_length=1, max_length=100)]


@app.post("/orders/{customer}")
async def place(customer: str, lines: list[Line], request_id: RequestId) -> UUID:
    return await with_options(shop, idempotency_key=request_id).place.aio(customer, lines)


@app.get("/orders/{customer}")
async def orders(customer: str) -> list[Order]:
    return list(await shop.orders_of.aio(customer))


@app.get("/health/{probe}")
async def health(probe: Literal["live", "serving", "ready"]) -> JSONResponse:
    found = await replica.health.aio()
    problems = [f"{each.code}: {each.cause}. {each.remedy}" for each in found.problems]
    return JSONResponse(problems, 200 if getattr(found, probe) else 503)


@app.get("/metrics", response_class=PlainTextResponse)
async def metrics() -> str:
    return await replica.metrics.aio()


@admin.post("/stock")
async def restock(line: Line, request_id: RequestId) -> None:
    await with_options(shop, idempotency_key=request_id).restock.aio(line)


@admin.post("/backup")
async def backup(consistency: Consistency = Consistency.LINEARIZABLE) -> None:
    await replica.backup.aio(home / "shop.backup", consistency=consistency)


@admin.get("/members")
async def members() -> dict[str, str]:
    return await replica.members.aio()


@admin.delete("/members/{name}")
async def remove(name: str) -> None:
    await replica.remove_member.aio(name)


@admin.get("/tolerated-failures")
async def tolerated_failures() -> int:
    return (await replica.report.aio()).tolerated_failures or 0


NETWORK_PROBLEMS = {"no-leader", "not-joined", "member-unreachable", "member-refused"}


def without_data(fields: dict[str, Any]) -> dict[str, Any]:
    """Omit the keys and arguments of timers, and the messages that can quote stored data."""
    private = {"key", "arguments", "halted", "trial_omission"}
    if fields.get("code") not in NETWORK_PROBLEMS:
        private |= {"text", "cause"}
    return {name: value for name, value in fields.items() if name not in private}


@admin.get("/diagnosis")
async def diagnosis() -> Any:
    found = await replica.health.aio()
    probes = {"live": found.live, "serving": found.serving, "ready": found.ready}
    content = {
        "versions": {
            "python": platform.python_version(),
            "raftyard": consensus.__version__,
            "shop": version("shop"),
        },
        "health": {**probes, "problems": [each.to_json() for each in found.problems]},
        "members": await replica.members.aio(),
        "report": (await replica.report.aio()).to_json(),
    }
    return json.loads(json.dumps(content), object_hook=without_data)


UNAVAILABLE = consensus.ProposalDropped, consensus.ReadFailed, consensus.Halted, consensus.Stopped


@app.exception_handler(Refused)
@app.exception_handler(ConsensusError)
async def failed(request: Request, error: Exception) -> JSONResponse:
    body = {"error": str(error)}
    if isinstance(error, consensus.QueueFull):  # the group is overloaded
        return JSONResponse(body, 429, {"Retry-After": "1"})
    if isinstance(error, consensus.OutcomeUnknown):  # retry only with the same Request-Id
        return JSONResponse(body, 504)
    if isinstance(error, UNAVAILABLE):
        return JSONResponse(body, 503)
    return JSONResponse(body, 409 if isinstance(error, Refused | ChangeRefused) else 500)


app.include_router(admin)
