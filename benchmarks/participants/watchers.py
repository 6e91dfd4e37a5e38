"""Measures the time until a change has reached all watchers of a key, each with its own client."""

from __future__ import annotations

import asyncio
import statistics
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import uvloop

from benchmarks.common.processes import GroupFailed
from benchmarks.kvstore.rounds import fresh_cluster
from benchmarks.participants.groups import TIMEOUT_S, cpu_s, running_group
from consensus import Client, proxy
from consensus.launcher.cluster import MemberProcess, Program
from kvstore.client import AsyncClient
from statemachines import Map

KEY: Final = "key"
PAUSE_S: Final = 0.2
RESULTS_PER_S: Final = 1000
"""A member delays results beyond this rate, so the pause before a put grows with the watchers."""


class Delivery(NamedTuple):
    """Times from the start of a put until the last watcher has its value, and the leader's load."""

    system: str
    watchers: int
    median_ms: float
    slowest_ms: float
    cpu_percent: float


class _Watched(NamedTuple):
    """``watch`` connects one more watcher, and returns the later values of the key."""

    system: str
    leader: MemberProcess
    put: Callable[[str], Awaitable[object]]
    watch: Callable[[], Awaitable[AsyncIterator[object]]]


def measure_library(counts: Sequence[int], changes: int) -> list[Delivery]:
    """Watch ``Map.get`` on the leader of three members. ``counts`` must be ascending."""

    async def run(leader: MemberProcess) -> list[Delivery]:
        async def connect() -> Map:
            client = await stack.enter_async_context(Client(leader.client))
            return proxy(client, Map, timeout_s=TIMEOUT_S)

        async def watch() -> AsyncIterator[object]:
            stream = await stack.enter_async_context((await connect()).get.watch(KEY))
            await stream.get_async()
            return (item and item["value"] async for item in stream)

        async with AsyncExitStack() as stack:
            put = partial((await connect()).put.aio, KEY)
            return await _measure(_Watched("library", leader, put, watch), counts, changes)

    with running_group("Map") as cluster:
        return uvloop.run(run(cluster.members[0]))


def measure_etcd(path: str, counts: Sequence[int], changes: int) -> list[Delivery]:
    """Like ``measure_library``, with three etcd servers and kvstore's Python client."""

    async def run() -> list[Delivery]:
        async def connect(member: MemberProcess) -> AsyncClient:
            client = AsyncClient([member.client], timeout_s=TIMEOUT_S)
            return await stack.enter_async_context(client)

        async def watch() -> AsyncIterator[object]:
            events = await stack.enter_async_context((await connect(leader)).watch(KEY))
            return (event.kv.value.decode() async for event in events)

        async with AsyncExitStack() as stack:
            for leader in cluster.members:
                writer = await connect(leader)
                status = await writer.status(leader.client)
                if status.leader == status.header.member_id:
                    watched = _Watched("etcd", leader, partial(writer.put, KEY), watch)
                    return await _measure(watched, counts, changes)
        raise GroupFailed("etcd has no leader")

    with fresh_cluster(Program("etcd", (path,)), 3, Path(tempfile.gettempdir())) as cluster:
        return uvloop.run(run())


async def _measure(watched: _Watched, counts: Sequence[int], changes: int) -> list[Delivery]:
    streams: list[AsyncIterator[object]] = []

    async def change(value: str) -> float:
        receiving = asyncio.gather(*map(anext, streams))
        await asyncio.sleep(PAUSE_S + len(streams) / RESULTS_PER_S)
        began_s = time.perf_counter()
        await watched.put(value)
        if set(await asyncio.wait_for(receiving, TIMEOUT_S)) != {value}:
            raise GroupFailed(f"a watcher of {watched.system} has received a wrong value")
        return 1000 * (time.perf_counter() - began_s)

    deliveries = []
    for count in counts:
        streams += [await watched.watch() for _ in range(count - len(streams))]
        await change(f"{count}: warm-up")
        began_cpu_s, began_s = cpu_s([watched.leader]), time.monotonic()
        times_ms = [await change(f"{count}: {number}") for number in range(changes)]
        percent = 100 * (cpu_s([watched.leader]) - began_cpu_s) / (time.monotonic() - began_s)
        median_ms = statistics.median(times_ms)
        deliveries.append(Delivery(watched.system, count, median_ms, max(times_ms), percent))
    return deliveries
