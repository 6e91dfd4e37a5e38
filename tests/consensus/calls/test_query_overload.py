"""A member that gets more queries than it can run still answers as many as it can."""

import asyncio
import contextlib
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest

from consensus import Client, MethodMachine, ReadFailed, proxy, query, with_options
from consensus.problems import Code
from statemachines import SqliteMachine

QUERY_S = 0.1
TIMEOUT_S = 1.0
INTERVAL_S = QUERY_S / 3
REQUESTS = 90
OVERLOADED = set(range(45, REQUESTS - 10))
"""The requests that arrive when the queue is as long as their timeout, and stays so."""

BEGUN: Counter[int] = Counter()


def work(request):
    BEGUN[request] += 1
    time.sleep(QUERY_S)
    return request


class InMemory(MethodMachine):
    @query
    def report(self, request: int) -> int:
        return work(request)

    @query
    def cheap(self) -> int:
        return 1


class OnDisk(SqliteMachine):
    migrations = ("CREATE TABLE sales (amount)",)
    query_threads = 1

    @query
    def report(self, request: int) -> int:
        return work(request)

    @query
    def cheap(self) -> int:
        return 1


@contextlib.asynccontextmanager
async def own_proxy(member, _):
    yield with_options(member.ledger, timeout_s=TIMEOUT_S).report.aio


@contextlib.asynccontextmanager
async def threads(member, _):
    report = with_options(member.ledger, timeout_s=TIMEOUT_S).report
    with ThreadPoolExecutor(REQUESTS) as pool:
        yield lambda request: asyncio.wrap_future(pool.submit(report, request))


@contextlib.asynccontextmanager
async def client(member, machine):
    async with Client([member.address]) as connected:
        yield proxy(connected, machine, timeout_s=TIMEOUT_S).report.aio


@contextlib.asynccontextmanager
async def http(member, _):
    async def report(request):
        call = {"method": "report", "args": {"request": request}, "timeout_s": TIMEOUT_S}
        response = await session.post(f"http://{member.address}/query", json=call)
        if response.status_code == 503:
            raise ReadFailed(response.json()["message"])
        return response.json()["result"]

    async with httpx.AsyncClient(trust_env=False, timeout=60) as session:
        yield report


async def offer(ask, requests=REQUESTS):
    """Return the requests that were answered."""

    async def ask_later(request):
        await asyncio.sleep(request * INTERVAL_S)
        with contextlib.suppress(ReadFailed):
            return await ask(request)

    return set(await asyncio.gather(*map(ask_later, range(requests)))) - {None}


@pytest.mark.slow
@pytest.mark.parametrize("entry", [own_proxy, threads, client, http])
@pytest.mark.parametrize("machine", [InMemory, OnDisk])
async def test_the_queries_that_run_reach_their_callers(start_members, machine, entry):
    BEGUN.clear()
    (member,) = await asyncio.to_thread(start_members, "a", machine, lambda each: each.cheap())
    other_caller = with_options(member.ledger, timeout_s=TIMEOUT_S)
    async with entry(member, machine) as report:
        answered, cheap = await asyncio.gather(
            offer(report), offer(lambda each: other_cheap(other_caller, each))
        )
    begun = BEGUN.keys() & OVERLOADED
    assert 2 * len(answered & OVERLOADED) >= max(len(begun), 6)
    assert 3 * len(cheap & OVERLOADED) >= 2 * len(OVERLOADED)
    assert max(BEGUN.values()) == 1
    assert Code.OVERLOADED in [each.code for each in member.replica.status().problems]
    assert await member.ledger.report.aio(-1) == -1


async def other_cheap(machine, request):
    return request * await machine.cheap.aio()
