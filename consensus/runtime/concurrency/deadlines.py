"""Many deadlines on one timer of the event loop.

Nearly every request has a deadline, and few reach it. A timer of the event loop for each would cost
more than the rest of its administration. Deadlines are therefore kept in a heap, and the event loop
has a timer for the earliest one.
"""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import Callable
from typing import Any, Final

CANCELLED_KEPT_MAX: Final = 1_000
"""Cancelled deadlines are removed from the heap if they are more than this and than half of it."""


class Deadline:
    """Calls a function at its time, unless it is cancelled before."""

    __slots__ = ("_call", "_deadlines")

    def __init__(self, deadlines: Deadlines, call: Callable[[], Any]) -> None:
        self._deadlines = deadlines
        self._call: Callable[[], Any] | None = call

    @property
    def pending(self) -> bool:
        """Whether it is neither cancelled nor reached."""
        return self._call is not None

    def cancel(self) -> None:
        """Do not call the function. Has no effect once it was called."""
        if self._call is not None:
            self._call = None
            deadlines = self._deadlines
            deadlines._cancelled += 1
            if deadlines._cancelled > max(CANCELLED_KEPT_MAX, len(deadlines._heap) // 2):
                deadlines._remove_cancelled()


class Deadlines:
    """The deadlines of one event loop, in which ``add`` must be called."""

    def __init__(self) -> None:
        self._loop: asyncio.AbstractEventLoop | None = None
        self._heap: list[tuple[float, int, Deadline]] = []
        self._number = 0
        self._cancelled = 0
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = 0.0

    def __len__(self) -> int:
        """Return the size of the heap, with cancelled deadlines."""
        return len(self._heap)

    def add(self, delay_s: float, call: Callable[[], Any]) -> Deadline:
        """Call ``call`` in ``delay_s`` seconds."""
        loop = self._loop
        if loop is None:
            loop = self._loop = asyncio.get_running_loop()
        deadline = Deadline(self, call)
        at = loop.time() + delay_s
        self._number += 1
        heapq.heappush(self._heap, (at, self._number, deadline))
        if self._timer is None or at < self._timer_at:
            self._set_timer(loop, at)
        return deadline

    def _remove_cancelled(self) -> None:
        self._heap = [item for item in self._heap if item[2].pending]
        heapq.heapify(self._heap)
        self._cancelled = 0

    def _set_timer(self, loop: asyncio.AbstractEventLoop, at: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer_at = at
        self._timer = loop.call_at(at, self._on_timer, loop)

    def _on_timer(self, loop: asyncio.AbstractEventLoop) -> None:
        self._timer = None
        now = max(loop.time(), self._timer_at)  # the event loop may call a little early
        try:
            while self._heap and (self._heap[0][0] <= now or not self._heap[0][2].pending):
                deadline = heapq.heappop(self._heap)[2]
                call, deadline._call = deadline._call, None
                if call is not None:
                    call()
                else:
                    self._cancelled -= 1
        finally:
            if self._heap and (self._timer is None or self._heap[0][0] < self._timer_at):
                self._set_timer(loop, self._heap[0][0])
