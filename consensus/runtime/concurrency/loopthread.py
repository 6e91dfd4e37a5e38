"""An event loop in its own thread, for objects with blocking methods."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import logging
import os
import sys
import traceback
import weakref
from _queue import Empty, SimpleQueue  # gevent replaces the class in ``queue``
from collections.abc import Callable, Coroutine
from concurrent.futures import Executor
from typing import Any, Final

from consensus.runtime.concurrency.exits import call_last
from consensus.runtime.concurrency.portal import Portal
from consensus.runtime.concurrency.threads import (
    Flag,
    TimedWaiter,
    in_thread,
    run_hub,
    start_thread,
    under_gevent,
)
from consensus.runtime.concurrency.turns import LoopClass, Turns, new_lending_loop
from consensus.runtime.logs import log_loop_error
from consensus.runtime.system import forksafety

JOIN_TIMEOUT_S: Final = 10.0
"""Seconds that cancelled tasks and worker threads get to end."""
WAIT_IN_LOGGING_S: Final = 1.0
"""Seconds that ``close`` waits in a signal handler that has interrupted ``logging``. The loop
cannot write a log record until that handler returns."""
HALT_TIMEOUT_S: Final = 2.0
"""Seconds that the end of a program waits for a busy loop; see ``_halt_gevent_loops``."""

_gevent_loops: Final[weakref.WeakSet[LoopThread]] = weakref.WeakSet()


class LoopThread(Portal):
    """Runs coroutines for other threads; ``name`` is the name of the thread."""

    def __init__(self, name: str, loop_class: LoopClass = asyncio.SelectorEventLoop) -> None:
        forksafety.notice_fork()
        self.closed_reason = f"the {name} was stopped or closed: create a new one"
        self._ended = Flag()
        self._errors: list[BaseException] = []
        self._last: dict[str, Coroutine[Any, Any, object] | None] = {}
        self._closing = asyncio.Event()
        self._workers: set[asyncio.Future[Any]] = set()
        started = Flag()
        self._join = start_thread(lambda: self._run_thread(started, loop_class), name)
        started.wait()
        if self._errors:
            raise self._errors.pop()
        if under_gevent():
            _gevent_loops.add(self)

    def close(self, last: Coroutine[Any, Any, object] | None = None) -> None:
        """Run ``last``, cancel all other coroutines and end the thread.

        Further calls, also concurrent ones, only wait for that.
        """
        self.close_soon(last)
        if self._process != os.getpid() or self.would_block():
            return
        if self._ended.wait(WAIT_IN_LOGGING_S if _inside_logging() else None):
            self._join()
            if self._errors:
                raise self._errors.pop()

    def close_soon(self, last: Coroutine[Any, Any, object] | None = None) -> None:
        """Like ``close``, without waiting."""
        is_open = not (self.is_forked or self.closed)
        is_first = is_open and self._last.setdefault("call", last) is last  # atomic
        if last is not None and not is_first:
            last.close()
        self.call_soon(self._closing.set)

    def halt(self) -> None:
        """Block the loop's thread forever, and refuse further calls. No task is cancelled."""
        halted = TimedWaiter()  # a ``Flag`` would let other greenlets run

        def block() -> None:
            self.closed = True
            self._ended.set()
            halted.put(None)
            SimpleQueue().get()

        if self._process == os.getpid() and not self.closed:
            self.call_soon(block)
            with contextlib.suppress(Empty):
                halted.get(timeout=HALT_TIMEOUT_S)

    def forked(self) -> None:
        super().forked()
        self.turns = None

    def _run_thread(self, started: Flag, loop_class: LoopClass) -> None:
        try:
            self.turns = Turns()
            loop = new_lending_loop(self.turns, loop_class)
            loop.set_exception_handler(log_loop_error)  # the default handler logs arguments
            super().__init__(loop)
            forksafety.detach_children(loop)
            self._run_in_pool = loop.run_in_executor
            vars(loop)["run_in_executor"] = self._run_in_executor
            started.set()
            try:
                loop.run_until_complete(self._run_until_closed())
            finally:
                self.closed = True
                self._refuse_jobs()
                loop.run_until_complete(self._cancel_tasks())
                self.turns.close()
                loop.close()
                run_hub()  # before ``close`` returns, after which the interpreter may exit
        except BaseException as error:
            self._errors.append(error)
        finally:
            started.set()
            self._ended.set()

    async def _run_until_closed(self) -> None:
        await self._closing.wait()
        if (last := self._last["call"]) is not None:
            await last

    async def _cancel_tasks(self) -> None:
        """Cancel all tasks, also those that cancelled ones start."""
        ends_s = self.loop.time() + JOIN_TIMEOUT_S
        while (left_s := ends_s - self.loop.time()) > 0:
            tasks = asyncio.all_tasks() - {asyncio.current_task()}
            for task in tasks:
                task.cancel()
            if not (running := tasks | self._workers):
                break
            await asyncio.wait(running, timeout=left_s)
        await self.loop.shutdown_asyncgens()
        await _abort_connections()

    def _run_in_executor[T](
        self, executor: Executor | None, function: Callable[..., T], *arguments: Any
    ) -> asyncio.Future[T]:
        """Replace the default thread pool, which refuses work once the main thread has ended."""
        if executor is not None:
            return self._run_in_pool(executor, function, *arguments)
        worker = in_thread(function, *arguments)
        self._workers.add(worker)
        worker.add_done_callback(self._workers.discard)
        return asyncio.shield(worker)


class ProcessLoopThread:
    """One ``LoopThread`` for each process, started on first use."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._threads: dict[int, LoopThread] = {}

    def get(self) -> LoopThread:
        """Return the thread of this process."""
        process = os.getpid()
        if process not in self._threads:
            created = LoopThread(self._name)
            if self._threads.setdefault(process, created) is not created:
                created.close()
        return self._threads[process]


def _halt_gevent_loops() -> None:
    """Keep the threads of open loops out of gevent's hub while the interpreter is finalized.

    Python ends a daemon thread that wakes up then by unwinding its C stack. In a greenlet such as
    the hub, a part of that stack is outdated, and the unwinding corrupts memory.
    """
    for thread in list(_gevent_loops):
        thread.halt()


call_last(_halt_gevent_loops)


def _inside_logging() -> bool:
    frames = traceback.walk_stack(sys._getframe())
    return any(frame.f_globals is vars(logging) for frame, _ in frames)


def _transports_of(loop: asyncio.AbstractEventLoop) -> list[Any]:
    """Return the transports of a loop. uvloop has the same table as asyncio, under no attribute."""
    tables = getattr(loop, "_transports", None), *gc.get_referents(loop)
    found = (table for table in tables if isinstance(table, weakref.WeakValueDictionary))
    return [*next(found, dict[int, Any]()).values()]


async def _abort_connections() -> None:
    """End all connections of a loop that is about to end, such as those in a TLS shutdown."""
    for transport in _transports_of(asyncio.get_running_loop()):
        with contextlib.suppress(AttributeError):  # it is closed already
            transport.abort()
    await asyncio.sleep(0)
