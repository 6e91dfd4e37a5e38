"""An event loop that runs only during ticks, in the thread that ticks."""

from __future__ import annotations

import asyncio
import contextlib
import selectors
import time
from collections.abc import Callable, Coroutine, Iterator
from typing import Any, Final

from consensus.runtime.system import forksafety

BUSY_S: Final = 0.02
"""A tick that has more work ends this many seconds after its waiting time."""


class _TickSelector(selectors.DefaultSelector):
    """Stops its loop when that becomes idle after an event, or at the end of the waiting time."""

    loop: asyncio.AbstractEventLoop
    deadline_s: float | None = None
    had_events = False
    waiting = False

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if self.deadline_s is None:
            return super().select(timeout)
        left_s = self.deadline_s - time.monotonic()
        is_over = self.had_events or left_s <= 0
        if timeout == 0 or is_over:
            wait_s = 0.0
        else:
            wait_s = left_s if timeout is None else min(timeout, left_s)
        self.waiting = True
        events = super().select(wait_s)
        self.waiting = False
        if events:
            self.had_events = True
        if (is_over and timeout != 0 and not events) or left_s < -BUSY_S:
            self.loop.stop()
        return events


class TickLoop:
    """A private event loop. It also runs in a thread that has another running loop."""

    def __init__(self) -> None:
        self._selector = _TickSelector()
        self._loop = self._selector.loop = asyncio.SelectorEventLoop(self._selector)
        self._tasks: set[asyncio.Task[Any]] = set()
        forksafety.detach_children(self._loop)

    @property
    def was_waiting(self) -> bool:
        """Whether the exception that ended the last tick interrupted no work."""
        return self._selector.waiting

    def tick(self, wait_s: float) -> None:
        """Handle all events; wait up to ``wait_s`` seconds for the first."""
        selector = self._selector
        selector.deadline_s, selector.had_events = time.monotonic() + wait_s, False
        with _without_running_loop():
            self._loop.run_forever()

    def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run the loop until ``work`` is done."""
        self._selector.deadline_s = None
        with _without_running_loop():
            return self._loop.run_until_complete(work)

    def spawn[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Start a task that runs until ``close`` at the latest."""
        task = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def wake(self, callback: Callable[[], object] = lambda: None) -> None:
        """End the wait of a tick and run ``callback`` in it. For any thread."""
        with contextlib.suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(callback)

    def close(self, close_connections: Callable[[], None]) -> None:
        """End all connections and tasks, and close the loop."""
        self.run(self._finish(close_connections))
        self._loop.close()

    async def _finish(self, close_connections: Callable[[], None]) -> None:
        while True:
            tasks = asyncio.all_tasks() - {asyncio.current_task()}
            for task in tasks:
                task.cancel()
            close_connections()
            await asyncio.gather(*tasks, asyncio.sleep(0), return_exceptions=True)
            if not tasks:
                return


@contextlib.contextmanager
def _without_running_loop() -> Iterator[None]:
    outer = asyncio._get_running_loop()
    # Recent releases of Python allow one current task for each thread, not for each loop.
    task = asyncio.current_task() if outer else None
    if task:
        asyncio._leave_task(task.get_loop(), task)
    asyncio._set_running_loop(None)
    try:
        yield
    finally:
        asyncio._set_running_loop(outer)
        if task:
            asyncio._enter_task(task.get_loop(), task)
