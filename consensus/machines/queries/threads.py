"""Runs the queries of a durable machine outside the event loop.

Most queries take less time than waking a thread, and threads compete for the interpreter. So one
thread runs all queries of an iteration of the loop and returns their answers together. Further
threads join in only while a query takes long.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections import deque
from collections.abc import Callable, Hashable
from typing import Any, Final

from consensus.errors import ReadFailed
from consensus.machines.queries.shedding import SKIPPED, Shedding
from consensus.runtime.concurrency.threadpool import ThreadPool
from consensus.statemachine import PendingAnswer

CHECK_S: Final = 0.005
"""A long query delays the others for once or twice this time, if a thread is free."""
WAITING_MAX: Final = 20_000
TOGETHER_MIN: Final = 4
TOGETHER_MAX: Final = 200
"""The numbers of queries whose shortcuts share one view of the store."""


class ThreadAnswer(PendingAnswer):
    """The answer to a query of ``QueryThreads``. Its times are those of ``time.monotonic``."""

    asked_s = 0.0
    ends_s = math.inf
    """Whoever sets this deadline must cancel the answer then, because a skipped query gets none."""
    on_skip: Callable[[], None] | None = None


class QueryThreads:
    """Calls ``answer`` in up to ``size`` threads, for the running event loop.

    Args:
        shortcut: returns the answer to a short query, or None.
        shared_view: the context in which several shortcuts see the same state.
        method_of: returns what the queries of similar cost have in common; see ``Shedding``.
    """

    def __init__(
        self,
        answer: Callable[[Any], Any],
        size: int,
        shortcut: Callable[[Any], Any] = lambda _: None,
        shared_view: Callable[[], contextlib.AbstractContextManager[Any]] = contextlib.nullcontext,
        method_of: Callable[[Any], Hashable] = lambda _: None,
    ) -> None:
        self._answer = answer
        self._shortcut = shortcut
        self._shared_view = shared_view
        self._method_of = method_of
        self._shedding = Shedding()
        self._size = size
        self._loop = asyncio.get_running_loop()
        self._first = ThreadPool("queries", 1)
        """Taking turns with the other threads would empty the processor's caches."""
        self._others = ThreadPool("queries", size)
        self._waiting: deque[tuple[ThreadAnswer, Any]] = deque()
        self._finished: deque[tuple[ThreadAnswer, Any, Exception | None]] = deque()
        self._unanswered: set[ThreadAnswer] = set()
        self._workers = 0
        self._is_stalled = False
        self._timer: asyncio.TimerHandle | None = None

    def submit(self, request: Any) -> ThreadAnswer:
        if len(self._waiting) >= WAITING_MAX:
            raise ReadFailed(f"{WAITING_MAX} queries are waiting on this member")
        future = ThreadAnswer(loop=self._loop)
        future.asked_s = time.monotonic()
        self._unanswered.add(future)
        self._waiting.append((future, request))
        if not self._workers:
            self._add_worker()
        return future

    def close(self) -> None:
        self._waiting.clear()
        self._first.close()
        self._others.close()
        for future in self._unanswered:
            if not future.done():
                future.set_exception(ReadFailed("the member stopped during the query"))

    def _add_worker(self) -> None:
        self._workers += 1
        self._loop.call_soon(self._start_worker)
        if self._timer is None:
            self._timer = self._loop.call_later(CHECK_S, self._check)

    def _start_worker(self) -> None:
        if self._waiting:
            (self._first if self._workers == 1 else self._others).submit(self._work)
        else:
            self._workers -= 1

    def _take_shortcuts(self) -> None:
        """Answer the first queries up to one without a shortcut; put the others back."""
        taken: deque[tuple[ThreadAnswer, Any]] = deque()
        try:
            # They are taken first: a query that arrives later may need a later state.
            while self._waiting and len(taken) < TOGETHER_MAX:
                taken.append(self._waiting.popleft())
            ends_s = time.monotonic() + CHECK_S
            with self._shared_view():
                while taken and time.monotonic() < ends_s:
                    future, request = taken[0]
                    if (answer := future.done() or self._shortcut(request)) is None:
                        break
                    self._finished.append((taken.popleft()[0], answer, None))
        finally:
            self._waiting.extendleft(reversed(taken))

    def _work(self) -> None:
        try:
            if len(self._waiting) >= TOGETHER_MIN:
                with contextlib.suppress(Exception):  # the query itself raises it below
                    self._take_shortcuts()
            while True:
                self._finished.append(self._outcome(*self._waiting.popleft()))
        except IndexError:
            pass
        finally:
            with contextlib.suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self._worker_ended)

    def _outcome(
        self, future: ThreadAnswer, request: Any
    ) -> tuple[ThreadAnswer, Any, Exception | None]:
        """Run a query, unless its caller has left or it is skipped."""
        if future.done():
            return future, None, None
        shedding, began_s = self._shedding, time.monotonic()
        if began_s < shedding.until_s and shedding.skips(
            self._method_of(request), future.asked_s, future.ends_s, began_s
        ):
            return future, None, SKIPPED
        try:
            return future, self._answer(request), None
        except StopIteration:  # a future refuses it
            return future, None, RuntimeError("a query raised StopIteration")
        except Exception as error:
            return future, None, error
        finally:
            if future.done():
                shedding.note_unanswered(
                    self._method_of(request),
                    future.asked_s,
                    future.ends_s,
                    began_s,
                    time.monotonic(),
                )

    def _worker_ended(self) -> None:
        self._workers -= 1
        self._deliver()
        if self._waiting:
            self._add_worker()

    def _check(self) -> None:
        self._deliver()
        if self._is_stalled and self._waiting and self._workers < self._size:
            self._add_worker()
        self._is_stalled = bool(self._workers)
        self._timer = self._loop.call_later(CHECK_S, self._check) if self._workers else None

    def _deliver(self) -> None:
        while self._finished:
            future, answer, error = self._finished.popleft()
            self._is_stalled = False
            if error is SKIPPED:
                future.add_done_callback(self._unanswered.remove)
                if future.on_skip is not None:
                    future.on_skip()
                continue
            self._unanswered.remove(future)
            if future.done():
                continue
            if error is None:
                future.set_result(answer)
            else:
                future.set_exception(error)
