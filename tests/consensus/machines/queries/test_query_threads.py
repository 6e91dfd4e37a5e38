"""Queries in other threads."""

import asyncio
import threading

import pytest

from consensus.errors import ReadFailed
from consensus.machines.queries.threads import QueryThreads


async def test_a_long_query_holds_up_neither_earlier_nor_later_ones():
    threads, finish, ran = QueryThreads(lambda function: function(), 2), threading.Event(), []
    functions = [int, finish.wait, lambda: ran.append(1), [].pop, iter([]).__next__, str]
    first, long, cancelled, failing, exhausted, last = map(threads.submit, functions)
    cancelled.cancel()
    try:
        async with asyncio.timeout(30):
            assert (await first, await last, ran) == (0, "", [])
        assert (type(failing.exception()), type(exhausted.exception())) == (
            IndexError,
            RuntimeError,
        )
    finally:
        threads.close()
        finish.set()
    with pytest.raises(ReadFailed):
        await long
