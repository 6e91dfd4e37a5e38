"""Keeps an event loop from changing a state while another thread reads that state.

A reader holds ``StateGuard.lock``. It takes the lock only while the loop runs no other code: the
loop waits in ``read``, or the reader has the loop's turn (see ``Turns``). So the loop needs no lock
of its own. If ``reading`` returns None, nobody reads until the current callback ends.

The loop blocks for a reader for ``PATIENCE_S`` at most, because most reads end sooner than the loop
could be woken. After that it continues with everything that leaves the state alone.
"""

from __future__ import annotations

import asyncio
from _queue import SimpleQueue  # gevent replaces the class in ``queue``
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from functools import partial
from typing import Any, Final

from consensus.runtime.concurrency.starvation import own_jobs
from consensus.runtime.concurrency.steps import call_when_done, is_waiting
from consensus.runtime.concurrency.threads import jobs_of, start_thread, unpatched

PATIENCE_S: Final = 0.02

_new_lock: Final = unpatched("_thread", "allocate_lock")
_Job = tuple[Callable[[], object], Callable[[], object]]
"""A function that runs with the lock, and one that runs after the lock was released."""


class StateGuard:
    """The guard of one state, with a thread that reads it. The methods run in the event loop."""

    def __init__(self) -> None:
        self.lock = unpatched("_thread", "RLock")()
        self.is_open = True
        """Whether a read may begin."""
        self.on_change: Callable[[], object] = lambda: None
        """Called when the loop stops waiting for a read, after that read, and at the reopening."""
        self._jobs: SimpleQueue[_Job | None] | None = None
        self._long_read: Future[None] | None = None
        self._has_writer = False

    def read(self, function: Callable[[], object]) -> bool:
        """Call a function that raises nothing in the thread; return whether it has ended in time.

        The guard must be open.
        """
        ended, in_time = _new_lock(), False
        ended.acquire()
        self._submit(function, ended.release)
        try:
            in_time = bool(ended.acquire(True, PATIENCE_S))
        finally:  # also after a KeyboardInterrupt
            if not in_time:
                self._stop_waiting()
        return in_time

    def reading(self) -> Future[None] | None:
        """Return None if the state may change now, or else the end of the running read."""
        if self.is_open:
            if self.lock.acquire(True, PATIENCE_S):
                self.lock.release()
                return None
            self._stop_waiting()
        self._has_writer = True
        return self._long_read if is_waiting(self._long_read) else None

    def between_reads(self, steps: Iterator[Future[Any] | None]) -> Iterator[Future[Any] | None]:
        """Run steps that change the state, each while nobody reads."""
        try:
            while True:
                yield self.reading() or next(steps)
        except StopIteration:
            return
        finally:
            if close := getattr(steps, "close", None):
                close()

    def close(self) -> None:
        """Let the thread end after its current function."""
        if self._jobs is not None:
            self._jobs.put(None)
            self._jobs = None
        own_jobs.discard(self)

    def _submit(self, function: Callable[[], object], then: Callable[[], object]) -> None:
        if self._jobs is None:
            jobs: SimpleQueue[_Job | None] = SimpleQueue()
            start_thread(partial(_work, jobs, self.lock), "raftyard queries")
            self._jobs = jobs
        self._jobs.put((function, then))

    def _stop_waiting(self) -> None:
        """Close the guard until the thread gets the lock, which follows the read of any thread."""
        ended: Future[None] = Future()
        self._submit(lambda: None, partial(ended.set_result, None))
        self.is_open, self._has_writer, self._long_read = False, False, ended
        own_jobs.add(self)
        loop = asyncio.get_running_loop()
        loop.call_soon(self.on_change)
        call_when_done(ended, loop, self._end_long_read)

    def _end_long_read(self) -> None:
        """Give waiting writers some time first, so that a series of long reads cannot stop them."""
        own_jobs.discard(self)
        self.on_change()
        asyncio.get_running_loop().call_later(PATIENCE_S if self._has_writer else 0, self._open)

    def _open(self) -> None:
        self.is_open = True
        self.on_change()


def _work(jobs: SimpleQueue[_Job | None], lock: Any) -> None:
    for function, then in jobs_of(jobs):
        with lock:
            function()
        then()
        del function, then  # an idle thread keeps no member alive
