"""Measures a member's CPU time for passing a lock, a permit or a job to one of many clients."""

from __future__ import annotations

import asyncio
import contextlib
import multiprocessing
import statistics
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from multiprocessing.connection import Connection
from typing import Final

import click

from benchmarks.common.counts import counts
from benchmarks.common.interrupts import end_on_signals
from benchmarks.common.tables import Sheet
from consensus import Client, Replica, proxy
from consensus.launcher.ports import free_addresses
from statemachines import Locks, Queue, Semaphores, consume, hold

KINDS: Final = ("lock", "semaphore", "queue")
TTL_S: Final = 600.0
PAUSE_S: Final = 0.005
"""Between two handovers, so that the member does not batch their work."""


def _serve(pipe: Connection, peer: str, address: str) -> None:
    """Run a member; answer each message with its CPU time and its applied index."""
    with tempfile.TemporaryDirectory() as directory:
        replica = Replica(peer, directory=directory, client_address=address)
        replica.replicate(Locks())
        replica.replicate(Queue())
        semaphores = replica.replicate(Semaphores())
        with replica, contextlib.suppress(EOFError):
            semaphores.configure("a", 1)
            while pipe.recv():
                pipe.send((time.process_time(), replica.status().applied_index))


@contextlib.contextmanager
def _member() -> Iterator[tuple[Connection, str]]:
    peer, address = free_addresses(2)
    spawning = multiprocessing.get_context("spawn")
    pipe, other_end = spawning.Pipe()
    process = spawning.Process(target=_serve, args=(other_end, peer, address))
    process.start()
    other_end.close()
    try:
        _usage(pipe)
        yield pipe, address
    finally:
        pipe.close()
        process.join()


def _usage(pipe: Connection) -> tuple[float, int]:
    pipe.send(True)
    seconds, index = pipe.recv()
    return seconds, index


async def _measure(
    pipe: Connection, address: str, kind: str, waiters: int, handovers: int
) -> tuple[float, float]:
    """Return the microseconds and the commands for each handover."""
    turns: asyncio.Queue[asyncio.Event] = asyncio.Queue()

    async def take_turn() -> None:
        turns.put_nowait(finished := asyncio.Event())
        await finished.wait()

    async def work(client: Client) -> None:
        if kind == "queue":
            async for _ in consume(proxy(client, Queue), ttl_s=TTL_S):
                await take_turn()
        shared = proxy(client, Locks) if kind == "lock" else proxy(client, Semaphores)
        while True:
            async with hold(shared, "a", ttl_s=TTL_S):
                await take_turn()

    async def pass_on(times: int) -> None:
        for _ in range(times):
            if kind == "queue":
                await jobs.push.aio("job")
            finished = await turns.get()
            await asyncio.sleep(PAUSE_S)
            finished.set()

    async with contextlib.AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(Client([address])) for _ in range(waiters + 1)]
        jobs = proxy(clients[0], Queue)
        workers = [asyncio.create_task(work(client)) for client in clients]
        try:
            await pass_on(2 * waiters + 10)  # until every client has connected and waits
            began_s, first = _usage(pipe)
            await pass_on(handovers)
            ended_s, last = _usage(pipe)
        finally:
            for worker in workers:
                worker.cancel()
            await asyncio.gather(*workers, return_exceptions=True)
    return (ended_s - began_s) / handovers * 1e6, (last - first) / handovers


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option("--waiters", callback=counts, default="2,100", help="Waiting clients.")
@click.option("--kind", "kinds", type=click.Choice(KINDS), multiple=True, default=KINDS)
@click.option("--handovers", type=click.IntRange(min=1), default=300, help="Of a measurement.")
@click.option("--rounds", type=click.IntRange(min=1), default=3)
@click.option("--markdown", is_flag=True, help="Print Markdown.")
def main(
    waiters: Sequence[int], kinds: Sequence[str], handovers: int, rounds: int, markdown: bool
) -> None:
    """Measure the handover of a lock, a permit and a job. Each client has its own connection."""
    end_on_signals()
    results = defaultdict(list)
    for _ in range(rounds):
        for kind in kinds:
            for count in waiters:
                with _member() as (pipe, address):
                    measuring = _measure(pipe, address, kind, count, handovers)
                    results[kind, count].append(asyncio.run(measuring))
    medians = {
        key: [*map(statistics.median, zip(*each, strict=True))] for key, each in results.items()
    }
    rows = tuple(
        (kind, str(count), f"{us:,.0f}", f"{us / medians[kind, waiters[0]][0]:.2f}", f"{each:.1f}")
        for (kind, count), (us, each) in medians.items()
    )
    headings = ("handover", "waiting clients", "CPU time, µs", f"ratio to {waiters[0]}", "commands")
    about = f"Medians of {rounds} rounds of {handovers} handovers on one member"
    Sheet(headings, rows, 1).show(about, markdown=markdown)


if __name__ == "__main__":
    main()
