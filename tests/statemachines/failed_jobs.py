"""Queues for tests of failed jobs."""

import asyncio

from consensus import with_options
from consensus.machines.adapter import adapter_of
from consensus.statemachine import NodeContext
from statemachines import Queue


def add_failures(jobs, count, error="", deliveries_max=1, delay_ms=3_600_000):
    """Push jobs, and fail each once."""
    failing = with_options(jobs, metadata={"raftyard-error": error})

    async def add():
        await asyncio.gather(*(jobs.push.aio(each) for each in range(count)))
        claiming = (jobs.claim.aio("w", 60_000, deliveries_max) for _ in range(count))
        claims = await asyncio.gather(*claiming)
        await asyncio.gather(
            *(failing.release.aio(it["id"], it["receipt"], "w", delay_ms) for it in claims)
        )

    asyncio.run(add())


def attached(kind=Queue):
    adapter_of(queue := kind()).attach(NodeContext())
    return queue
