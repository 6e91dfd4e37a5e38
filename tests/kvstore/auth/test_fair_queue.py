"""A lock that is fair between clients."""

from __future__ import annotations

import asyncio

import pytest

from kvstore.auth.fair_queue import FairQueue, TooManyWaiting


async def test_clients_get_the_lock_in_turn() -> None:
    queue, served = FairQueue(total_max=5, client_max=3), list[str]()

    async def ask(who: str) -> None:
        async with queue.lock(who[0]):
            served.append(who)
            await asyncio.sleep(0)

    tasks = [asyncio.create_task(ask(who)) for who in ("a0", "a1", "a2", "a3", "a4", "b1", "b2")]
    await asyncio.sleep(0)
    tasks[3].cancel()
    done = await asyncio.gather(*tasks, return_exceptions=True)
    assert served == ["a0", "a1", "b1", "a2", "b2"]
    assert [type(each) for each in done if each] == [asyncio.CancelledError, TooManyWaiting]
    await asyncio.gather(ask("a5"), ask("c1"))
    assert served[-2:] == ["a5", "c1"], "the lock is free again"


async def test_lock_of_a_cancelled_request_is_passed_on() -> None:
    queue = FairQueue(total_max=5, client_max=5)
    first = queue.lock("a")
    await first.__aenter__()

    async def ask() -> str:
        async with queue.lock("b"):
            return "served"

    late, next_one = asyncio.create_task(ask()), asyncio.create_task(ask())
    await asyncio.sleep(0)
    await first.__aexit__(None, None, None)  # passes the lock to a request that is cancelled now
    late.cancel()
    with pytest.raises(asyncio.CancelledError):
        await late
    assert await next_one == "served"


@pytest.mark.parametrize(
    ("steps", "served", "rejected"),
    [
        ("a1 a2 a3 b1 c1", "a1 b1 c1 a2", "a3"),
        ("a1 a2 b1 b2 b3", "a1 b1 a2 b2", "b3"),
        ("a1 b1 c1 d1 e1", "a1 b1 c1 d1", "e1"),
        ("a1 a2 a3 -a2 a4", "a1 a3 a4", ""),
        ("a1 a2 a3 b1 c1 -a3", "a1 b1 c1 a2", ""),
    ],
)
async def test_a_full_queue_rejects_the_busiest_client(
    steps: str, served: str, rejected: str
) -> None:
    """A step with "-" cancels a request."""
    queue, tasks = FairQueue(total_max=4, client_max=3), dict[str, asyncio.Task[None]]()
    winners, losers = list[str](), list[str]()

    async def ask(who: str) -> None:
        try:
            async with queue.lock(who[0]):
                winners.append(who)
        except TooManyWaiting:
            losers.append(who)

    async with queue.lock("holder"):
        for step in steps.split():
            if step.startswith("-"):
                tasks[step[1:]].cancel()
            else:
                tasks[step] = asyncio.create_task(ask(step))
            await asyncio.sleep(0)
        await asyncio.sleep(0)
        assert not winners
    await asyncio.wait(tasks.values())
    assert (winners, losers) == (served.split(), rejected.split())
