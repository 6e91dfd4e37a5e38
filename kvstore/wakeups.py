"""Resumes waiting tasks within the current iteration of the event loop.

A request on an open stream passes the task that reads and the task that responds, and then the
connection writes. With ordinary futures each step takes an iteration, and waits for all other work
of that iteration. etcd's Go client creates its watches one after the other, so that this time
limits the rate of its locks.
"""

from __future__ import annotations

import asyncio
import threading
from collections import deque
from collections.abc import Callable
from contextvars import Context, copy_context
from typing import Any, Final, Self


class _Due(threading.local):
    """The tasks to resume; None outside of ``call_and_resume``."""

    waiters: deque[Waiter] | None = None


_DUE: Final = _Due()


class Waiter(asyncio.Future[None]):
    """A future that one task awaits, and that ``wake`` completes."""

    _resume: tuple[Callable[[Any], object], Context] | None = None

    def add_done_callback(self, fn: Callable[[Self], object], /, *, context: Any = None) -> None:
        self._resume = fn, copy_context() if context is None else context
        super().add_done_callback(fn, context=context)

    def wake(self) -> None:
        """Resume the task at the end of ``call_and_resume``, or else in the next iteration."""
        if self.done():
            return
        if self._resume is not None and (waiters := _DUE.waiters) is not None:
            self.remove_done_callback(self._resume[0])
            waiters.append(self)
        self.set_result(None)

    def _run_task(self) -> None:
        assert self._resume is not None
        callback, context = self._resume
        context.run(callback, self)


def call_and_resume(function: Callable[[], object], loop: asyncio.AbstractEventLoop) -> None:
    """Call a function, then run each task that it wakes, and those that these tasks wake."""
    if _DUE.waiters is not None or asyncio.current_task(loop) is not None:
        function()  # No task can run inside another one.
        return
    waiters = _DUE.waiters = deque()
    try:
        function()
    finally:
        try:
            while waiters:
                waiters.popleft()._run_task()
        finally:
            _DUE.waiters = None
