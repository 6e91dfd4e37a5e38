"""Lets an event loop wait for the futures that steps of long work yield (see ``Step``)."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import Future
from typing import Any, cast

from consensus.runtime.concurrency.threadpool import ThreadPool
from consensus.runtime.system.shortage import PAUSE_S, SPARE, lacks_descriptors


def is_waiting(step: Future[Any] | None) -> bool:
    """Return whether the next step must wait."""
    return step is not None and not step.done()


def call_when_done(
    future: Future[Any], loop: asyncio.AbstractEventLoop, callback: Callable[[], object]
) -> None:
    """Call ``callback`` on ``loop`` when another thread has finished ``future``."""

    def notify(_: Future[Any]) -> None:
        with contextlib.suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(callback)

    future.add_done_callback(notify)


def stepped_by[S, T](
    advance: Callable[[], S], steps: Generator[S, None, T]
) -> Generator[S, None, T]:
    """Run ``steps`` by calling ``advance``, which wraps their ``__next__``.

    This gives each step a context variable. A ``with`` block inside the generator would leave the
    variable set for the other work that runs between the steps.
    """
    with contextlib.closing(steps):
        while True:
            try:
                step = advance()
            except StopIteration as done:
                return cast(T, done.value)
            yield step


def shortage_steps() -> Iterator[Future[Any]]:
    """Wait until the process has some free file descriptors, without blocking the event loop."""
    with contextlib.closing(ThreadPool("pause", 1)) as pool:
        while lacks_descriptors(SPARE):
            yield pool.submit(time.sleep, PAUSE_S)


async def wait_step(step: Future[Any] | None) -> None:
    """Wait until the next step may run. The future is not cancelled, and its error not raised."""
    if step is None or step.done():
        await asyncio.sleep(0)
        return
    done = asyncio.Event()
    call_when_done(step, asyncio.get_running_loop(), done.set)
    await done.wait()


async def wait_steps(steps: Iterable[Future[Any] | None]) -> None:
    """Run all steps, and let the event loop do other work in between."""
    for step in steps:
        await wait_step(step)
