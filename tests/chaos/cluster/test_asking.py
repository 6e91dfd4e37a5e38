"""Calls of a user's ``Control``."""

import asyncio
import contextlib

import pytest

from chaos.cluster import asking
from chaos.cluster.rpc import CallFailed


@pytest.mark.parametrize("then", ["returns", "raises", "waits"])
@pytest.mark.parametrize("expected", [asyncio.CancelledError, CallFailed])
async def test_a_client_that_drops_a_cancellation_does_not_keep_its_caller(
    then, expected, monkeypatch
):
    monkeypatch.setattr(asking, "CANCEL_AFTER_S", 0)
    monkeypatch.setattr(asking, "CANCEL_AGAIN_S", 0.01)
    monkeypatch.setattr(asking, "GRACE_S", 0.01)
    began = asyncio.Event()

    async def status():
        began.set()
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.Future()
        if then == "raises":
            raise ConnectionError
        if then == "waits":
            await asyncio.Future()

    others = asyncio.all_tasks()
    caller = asyncio.create_task(asking.ask(status, 0.01 if expected is CallFailed else 60))
    await began.wait()
    if expected is asyncio.CancelledError:
        caller.cancel()
    with pytest.raises(expected):
        await caller
    assert asyncio.all_tasks() == others


async def test_a_call_that_is_about_to_end_is_not_cancelled(monkeypatch):
    monkeypatch.setattr(asking, "GRACE_S", 60)
    closed = asyncio.Event()

    async def status():
        caller.cancel()
        await asyncio.sleep(0.01)
        closed.set()

    caller = asyncio.create_task(asking.ask(status, 60))
    with pytest.raises(asyncio.CancelledError):
        await caller
    assert closed.is_set()
