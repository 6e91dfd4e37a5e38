"""Ends tasks without losing a cancellation of the caller."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any


async def cancel_and_wait(*tasks: asyncio.Future[Any]) -> None:
    """Cancel tasks, wait for their end, and discard their outcomes.

    ``await task`` cannot tell the task's ``CancelledError`` from that of the caller.
    """
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def run_to_end[T](work: Coroutine[Any, Any, T], grace_s: float) -> T:
    """Await ``work``. If the caller is cancelled, ``work`` gets ``grace_s`` more seconds.

    The caller then gets its ``CancelledError``, whatever the outcome of ``work``. A second
    cancellation ends the grace. Unlike with ``asyncio.shield``, no task outlives the call.
    """
    task = asyncio.create_task(work)
    try:
        await asyncio.wait([task])
    except asyncio.CancelledError:
        try:
            await asyncio.wait([task], timeout=grace_s)
        finally:
            await cancel_and_wait(task)
        raise
    return task.result()
