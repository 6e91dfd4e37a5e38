"""Long operations as generators, which run in the event loop or without one.

A step yields None where other work may run, or a future if a thread must finish first. A caller
may ignore the future: the next step then waits briefly, and yields it again if it is not done.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future, wait
from contextlib import suppress
from typing import Any, Final

from consensus.statemachine import Steps as Steps

POLL_S: Final = 0.001


def started_future() -> Future[Any]:
    """Return a future that a waiting task cannot cancel."""
    future: Future[Any] = Future()
    future.set_running_or_notify_cancel()
    return future


def complete[Result](future: Future[Result], work: Callable[[], Result]) -> None:
    """Set the result or the exception of ``work``."""
    try:
        future.set_result(work())
    except BaseException as error:
        future.set_exception(error)


def in_thread[Result](work: Callable[[], Result]) -> Future[Result]:
    """Start ``work`` in a new thread, so that a stalled disk occupies no shared one."""
    future = started_future()
    threading.Thread(target=complete, args=(future, work), name="store-files").start()
    return future


def completion_steps(future: Future[Any] | None) -> Steps[None]:
    """Wait until a future is done, without raising its exception."""
    while future is not None and not future.done():
        yield future
        wait([future], POLL_S)


def result_steps[Result](future: Future[Result]) -> Steps[Result]:
    """Wait for the result of a future."""
    yield from completion_steps(future)
    return future.result()


def run_to_end[Result](steps: Steps[Result]) -> Result:
    """Run an operation without pauses; return its result."""
    while True:
        try:
            next(steps)
        except StopIteration as done:
            result: Result = done.value
            return result


async def run_in_loop[Result](steps: Steps[Result]) -> Result:
    """Run each step of an operation in its own iteration of the event loop; return its result."""
    try:
        while True:
            try:
                future = next(steps)
            except StopIteration as done:
                result: Result = done.value
                return result
            if future is None:
                await asyncio.sleep(0)
            else:
                with suppress(Exception):  # The next step handles it.
                    await asyncio.wrap_future(future)
    finally:
        steps.close()
