"""Lets other threads take the place of an event loop while that loop waits for events.

Waking the loop and being woken by it takes ten times as long as a short query. A thread that has
the turn sees what a callback of the loop would see, and the loop runs no callback meanwhile.
"""

from __future__ import annotations

import _signal  # type: ignore[import-not-found]  # ``signal`` converts each result to an enum
import asyncio
import math
import selectors
import sys
import threading
from collections.abc import Callable
from time import perf_counter, thread_time
from typing import Any, Final, TypeVar

from consensus.runtime.threads import thread_id, under_gevent, unpatched

T = TypeVar("T")

POLL_CPU_S: Final = 0.001
POLL_S: Final = 0.03
"""With ``keeps_gil``, the CPU time and the time after which a busy loop looks for events."""

_OTHER_SIGNALS: Final = tuple(sorted(_signal.valid_signals() - {_signal.SIGINT}))


class Turns:
    """The right to use the objects of an event loop. Create it in the thread of that loop.

    Only asyncio's own loop gives up its turn.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._lock = unpatched("_thread", "RLock")()
        self._lock.acquire()
        self.is_own: Callable[[], bool] = self._lock._is_owned
        """Whether the calling thread has the turn."""
        self.keeps_gil = False
        """Whether the loop runs its next callbacks without looking for events. That would give up
        the GIL, which helps only if further callers then join a batch."""
        self.lent_s = 0.0
        """The time that other threads have used since the loop last ran. Each borrower adds its
        own, including the work that it has only begun during its turn."""
        self._poll_s = self._poll_cpu_s = 0.0
        selector = getattr(loop, "_selector", None)
        if isinstance(selector, selectors.BaseSelector) and not under_gevent():
            self._select = selector.select
            vars(selector)["select"] = self._wait_for_events

    def borrow(self, lent_s_max: float, function: Callable[..., T], /, *args: Any) -> T | None:
        """Return the result of a function that runs in place of the loop; None if it cannot now.

        Args:
            lent_s_max: the value of ``lent_s`` after which the loop must run again. A thread
                that never waits would keep the GIL from the loop for a whole switch interval.
        """
        if self.lent_s > lent_s_max or self.is_own() or _may_be_suspended():
            return None
        try:  # a KeyboardInterrupt can follow any call, also that of ``acquire``
            if not self._lock.acquire(False):
                return None
            return function(*args)
        finally:
            try:  # noqa: SIM105
                self._lock.release()
            except RuntimeError:
                pass

    def close(self) -> None:
        """Give up the turn of a loop that has ended: a new thread may get its identifier."""
        self.lent_s = math.inf
        self._lock.release()

    def _wait_for_events(self, timeout: float | None = None) -> Any:
        cpu_s, now_s = thread_time(), perf_counter()
        if timeout == 0 and self.keeps_gil and cpu_s < self._poll_cpu_s and now_s < self._poll_s:
            return ()
        self._lock.release()
        try:
            return self._select(timeout)
        finally:
            self._lock.acquire()
            self.lent_s = 0.0
            self._poll_cpu_s, self._poll_s = cpu_s + POLL_CPU_S, perf_counter() + POLL_S


def _may_be_suspended() -> bool:
    """Return whether a signal handler or a greenlet can run in the middle of this thread's code.

    It might wait for the loop, which would wait for the turn.
    """
    if "gevent.monkey" in sys.modules and under_gevent():
        return True
    if thread_id() != threading.main_thread().ident:
        return False
    on_interrupt = _signal.getsignal(_signal.SIGINT)
    if callable(on_interrupt) and on_interrupt is not _signal.default_int_handler:
        return True
    return any(map(callable, map(_signal.getsignal, _OTHER_SIGNALS)))
