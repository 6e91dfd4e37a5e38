"""The end of an event loop that runs in its own thread."""

import asyncio

import pytest

from consensus.errors import Stopped
from consensus.runtime.concurrency.loopthread import LoopThread
from consensus.runtime.concurrency.portal import Job


@pytest.mark.parametrize("iterations", range(12))
def test_work_that_arrives_during_the_end_leaves_no_task_behind(iterations):
    thread, tasks = LoopThread("loop"), []

    def start_task():
        tasks.append(thread.spawn(asyncio.Event().wait()))

    def start_after(count):
        if count:
            thread.loop.call_soon(start_after, count - 1)
        else:
            thread.call_soon(start_task)

    async def last():
        start_task()
        start_after(iterations)

    thread.close(last())
    assert tasks and all(task.done() for task in tasks)


def test_a_task_that_a_cancelled_task_starts_is_cancelled():
    thread, tasks = LoopThread("loop"), []

    async def clean_up_later():
        try:
            await asyncio.Event().wait()
        finally:
            tasks.append(thread.spawn(asyncio.Event().wait()))

    async def last():
        thread.spawn(clean_up_later())
        await asyncio.sleep(0)

    thread.close(last())
    assert [task.cancelled() for task in tasks] == [True]


def test_a_job_of_the_ending_loop_itself_is_refused_as_stopped():
    thread, job = LoopThread("loop"), Job()

    async def call_during_the_end():
        try:
            await asyncio.Event().wait()
        finally:
            await thread.wait_async(job)

    async def last():
        thread.spawn(call_during_the_end())
        await asyncio.sleep(0)

    thread.close(last())
    with pytest.raises(Stopped):
        job.outcome()


async def test_a_refused_job_lets_other_tasks_of_its_caller_run():
    thread, job, others = LoopThread("loop"), Job(), []
    await asyncio.to_thread(thread.close, asyncio.sleep(0))
    asyncio.get_running_loop().call_soon(others.append, "has run")
    await thread.wait_async(job)
    assert others == ["has run"]
    with pytest.raises(Stopped):
        job.outcome()
