"""How long ``run_to_end`` delays a cancellation."""

import asyncio

import pytest

from consensus.runtime.concurrency.tasks import run_to_end
from tests.cancellation import turns


@pytest.mark.parametrize(("grace_s", "cancellations"), [(0, 1), (3600, 2)])
async def test_endless_work_does_not_keep_a_cancelled_caller(grace_s, cancellations):
    caller = asyncio.create_task(run_to_end(asyncio.Event().wait(), grace_s))
    for _ in range(cancellations):
        await turns(3)
        assert caller.cancel()
    await asyncio.wait([caller])
    assert caller.cancelled()


async def test_an_error_of_the_work_does_not_replace_the_cancellation():
    steps = []

    async def work():
        await turns(10)
        steps.append("ended")
        raise OSError

    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0):
            await run_to_end(work(), 3600)
    assert steps == ["ended"]
