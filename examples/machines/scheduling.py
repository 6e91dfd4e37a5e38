"""Application scheduling: tasks are placed on workers, and on others when a worker is lost.

The machine assigns each task to the worker with the most free capacity. Workers claim their tasks
and send heartbeats. The tasks of a worker that times out are assigned again, and results that it
reports later are refused.

    python -m examples.machines.scheduling [--engine native|pysyncobj|local]
"""

from __future__ import annotations

import asyncio

from consensus import Refused
from examples.machines.group import run
from statemachines import Scheduler

TTL_MS = 2000
TASKS = ("fetch", "resize", "upload", "index")


async def worker(scheduler: Scheduler, name: str) -> None:
    """Claim the tasks that are assigned to this worker and do them, until all are done."""
    await scheduler.join.aio(name, capacity=2, ttl_ms=60_000)  # a longer run needs heartbeats
    async for totals in scheduler.totals.watch():
        if totals["done"] == len(TASKS):
            return
        if totals["assigned"]:
            for work in await scheduler.claim.aio(name):
                task, attempt = work["task"], work["attempt"]
                await scheduler.complete.aio(name, task, attempt, result=work["payload"] ** 2)
                print(f"{name}: did {task}, attempt {attempt}")


async def main(scheduler: Scheduler, on_n2: Scheduler, on_n3: Scheduler) -> None:
    """Application scheduling on a replicated scheduler."""
    for number, task in enumerate(TASKS):
        await scheduler.submit.aio(task, payload=number)
    await scheduler.join.aio("lost worker", capacity=2, ttl_ms=TTL_MS)
    lost = await scheduler.claim.aio("lost worker")
    print(
        "lost worker: claims", ", ".join(work["task"] for work in lost), "and sends no heartbeats"
    )

    await asyncio.gather(worker(on_n2, "worker on n2"), worker(on_n3, "worker on n3"))

    try:
        await scheduler.complete.aio("lost worker", "fetch", attempt=1, result="late")
    except Refused as refusal:
        print(f"lost worker: resumes and gets the error: {refusal}")
    for task in TASKS:
        if status := await scheduler.status.aio(task):
            print(f"{task}: {status['state']}, attempt {status['attempt']}: {status['result']}")


if __name__ == "__main__":
    run(Scheduler, main)
