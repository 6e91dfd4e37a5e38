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
from typing import Any, Final

from consensus.runtime.concurrency.threads import thread_id, under_gevent, unpatched
from consensus.runtime.system.loops import is_standard_loop

LoopClass = Callable[[selectors.BaseSelector], asyncio.AbstractEventLoop]

POLL_CPU_S: Final = 0.001
POLL_S: Final = 0.03
"""With ``keeps_gil``, the CPU time and the time after which a busy loop looks for events."""

_OTHER_SIGNALS: Final = tuple(sorted(_signal.valid_signals() - {_signal.SIGINT}))


class Turns:
    """The right to use the objects of an event loop. Create it in the thread of that loop.

    The loop gives up its turn only if it waits in a ``LendingSelector``.
    """

    def __init__(self) -> None:
        self.lock = unpatched("_thread", "RLock")()
        self.lock.acquire()
        self.is_own: Callable[[], bool] = self.lock._is_owned
        """Whether the calling thread has the turn."""
        self.keeps_gil = False
        """Whether the loop runs its next callbacks without looking for events. That would give up
        the GIL, which helps only if further callers then join a batch."""
        self.lent_s = 0.0
        """The time that other threads have used since the loop last ran. Each borrower adds its
        own, including the work that it has only begun during its turn."""

    def borrow[T](self, lent_s_max: float, function: Callable[..., T], /, *args: Any) -> T | None:
        """Return the result of a function that runs in place of the loop; None if it cannot now.

        Args:
            lent_s_max: the value of ``lent_s`` after which the loop must run again. A thread
                that never waits would keep the GIL from the loop for a whole switch interval.
        """
        if self.lent_s > lent_s_max or self.is_own() or _may_be_suspended():
            return None
        try:  # a KeyboardInterrupt can follow any call, also that of ``acquire``
            if not self.lock.acquire(False):
                return None
            result = function(*args)
            self.lock.release()
        except BaseException:
            if self.is_own():
                self.lock.release()
            raise
        return result

    def close(self) -> None:
        """Give up the turn of a loop that has ended: a new thread may get its identifier."""
        self.lent_s = math.inf
        self.lock.release()


class LendingSelector(selectors.DefaultSelector):
    """The selector of an event loop that gives up its turn while it waits for events."""

    def __init__(self, turns: Turns) -> None:
        super().__init__()
        self._turns = turns
        self._poll_s = self._poll_cpu_s = 0.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        turns, cpu_s, now_s = self._turns, thread_time(), perf_counter()
        if timeout == 0 and turns.keeps_gil and cpu_s < self._poll_cpu_s and now_s < self._poll_s:
            return []
        turns.lock.release()
        try:
            return super().select(timeout)
        finally:
            turns.lock.acquire()
            turns.lent_s = 0.0
            self._poll_cpu_s, self._poll_s = cpu_s + POLL_CPU_S, perf_counter() + POLL_S


def new_lending_loop(turns: Turns, loop_class: LoopClass) -> asyncio.AbstractEventLoop:
    """Return an event loop that lends its turn, unless the program has chosen another kind."""
    if under_gevent():
        # gevent's selector belongs to the thread that creates it, and uvloop would not let the
        # greenlets of this thread run.
        return asyncio.SelectorEventLoop()
    chosen = asyncio.new_event_loop()
    if not is_standard_loop(chosen):
        return chosen
    chosen.close()
    return loop_class(LendingSelector(turns))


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
