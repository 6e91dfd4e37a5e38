"""The check that follows each asynchronous test."""

import asyncio

import pytest

from tests.leftovers import nothing_left


async def test_it_watches_the_loop_of_each_test():
    assert asyncio.get_running_loop().get_exception_handler().__module__ == "tests.leftovers"


async def test_it_reports_a_running_task():
    with pytest.raises(pytest.fail.Exception, match=r"left running.*forgotten"):
        async with nothing_left(grace_s=0):
            task = asyncio.create_task(asyncio.Event().wait(), name="forgotten")
    task.cancel()


async def test_it_reports_the_error_of_a_callback():
    with pytest.raises(pytest.fail.Exception, match="ZeroDivisionError"):
        async with nothing_left():
            asyncio.get_running_loop().call_soon(divmod, 1, 0)
            await asyncio.sleep(0)


async def test_it_reports_an_unread_exception_in_a_reference_cycle():
    with pytest.raises(pytest.fail.Exception, match="never retrieved"):
        async with nothing_left():
            future = asyncio.Future()
            future.set_exception(ValueError(future))
            del future
