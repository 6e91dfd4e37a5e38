"""Tasks that are resumed within an iteration of the event loop."""

import asyncio
from contextvars import ContextVar

import pytest

from kvstore.wakeups import Waiter, call_and_resume

NAME = ContextVar("NAME")


async def in_callback(function):
    """Call a function outside of any task, as the event loop calls a protocol."""
    loop = asyncio.get_running_loop()
    done = loop.create_future()

    def call():
        try:
            done.set_result(function())
        except Exception as error:
            done.set_exception(error)

    loop.call_soon(call)
    return await done


async def start_chain(count, log):
    """Start tasks of which each wakes the next one."""
    waiters = [Waiter() for _ in range(count + 1)]

    async def run(number):
        NAME.set(number)
        await waiters[number]
        log.append(NAME.get())
        waiters[number + 1].wake()

    tasks = [asyncio.create_task(run(number)) for number in range(count)]
    await asyncio.sleep(0)
    return waiters, tasks


async def test_a_chain_of_tasks_runs_after_the_function_and_once():
    log, loop = [], asyncio.get_running_loop()
    waiters, tasks = await start_chain(3, log)

    def wake():
        waiters[0].wake()
        waiters[0].wake()
        log.append("function")

    assert await in_callback(lambda: call_and_resume(wake, loop) or [*log]) == ["function", 0, 1, 2]
    await asyncio.gather(*tasks)
    assert len(log) == 4


async def test_a_task_wakes_others_in_the_next_iteration():
    log = []
    waiters, tasks = await start_chain(2, log)
    call_and_resume(waiters[0].wake, asyncio.get_running_loop())
    assert not log
    await asyncio.gather(*tasks)
    assert log == [0, 1]


async def test_an_error_of_the_function_loses_no_task():
    log, loop = [], asyncio.get_running_loop()
    waiters, tasks = await start_chain(2, log)

    def fail():
        waiters[0].wake()
        raise KeyError

    with pytest.raises(KeyError):
        await in_callback(lambda: call_and_resume(fail, loop))
    await asyncio.gather(*tasks)
    assert log == [0, 1]


@pytest.mark.parametrize("order", [1, -1])
async def test_a_task_can_be_canceled_before_and_after_it_is_woken(order):
    log, loop = [], asyncio.get_running_loop()
    waiters, (task,) = await start_chain(1, log)
    steps = [waiters[0].wake, task.cancel][::order]
    await in_callback(lambda: call_and_resume(lambda: [step() for step in steps], loop))
    with pytest.raises(asyncio.CancelledError):
        await task
    assert not log
