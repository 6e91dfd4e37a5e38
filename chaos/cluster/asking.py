"""Calls a ``Control``, which may be a user's code."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

import grpc

from chaos.cluster.rpc import CallFailed

CANCEL_AFTER_S: Final = 1.0
"""A call of a ``Control`` that exceeds its timeout by so much is cancelled."""
GRACE_S: Final = 0.25
CANCEL_AGAIN_S: Final = 1.0
"""The time that a cancelled call has for its cleanup."""


async def ask[T](call: Callable[[], Awaitable[T]], timeout_s: float) -> T:
    """Return the result of a call; each failure becomes ``CallFailed``."""
    try:
        async with asyncio.timeout(timeout_s + CANCEL_AFTER_S):
            return await _in_own_task(call())
    except CallFailed:
        raise
    except Exception as error:
        raise CallFailed(grpc.StatusCode.UNAVAILABLE, f"{type(error).__name__}: {error}") from error


async def _in_own_task[T](call: Awaitable[T]) -> T:
    """Run a call so that it cannot drop the cancellation of its caller.

    The client of another system may catch it. A task that polls a member would then never end.
    """
    task = asyncio.ensure_future(call)
    outcome = asyncio.gather(task, return_exceptions=True)  # retrieves the error of a cleanup
    try:
        await asyncio.wait([outcome])
    except asyncio.CancelledError:
        # A client that is cancelled while it closes its connection leaves the connection open.
        await asyncio.wait([outcome], timeout=GRACE_S)
        raise
    finally:
        while task.cancel():
            await asyncio.wait([outcome], timeout=CANCEL_AGAIN_S)
    return task.result()
