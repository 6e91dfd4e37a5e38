"""Runs file operations outside the event loop, so that a slow disk delays nothing else."""

from __future__ import annotations

import threading
import time
from _queue import SimpleQueue  # gevent replaces the class in ``queue``
from collections.abc import Callable
from concurrent.futures import Future
from typing import Final

from consensus.runtime.concurrency.threads import jobs_of, start_thread, unpatched
from consensus.runtime.system import forksafety

Job = Callable[[], object]

RunJob = Callable[[Job], Future[None]]
"""Runs a job after all earlier ones. The future may be done on return."""

FAST_JOB_S: Final = 0.002
"""Longest time that ``DiskThread.run`` waits for a job, in seconds."""

START_S: Final = 0.0001
"""Time for which ``DiskThread.run`` releases the GIL, so that a slow job reaches its sync."""

SLOW_JOBS: Final = 3
"""After this many slow jobs in a row, the next one is expected to be slow."""


class _Succeeded(Future[None]):
    """The future of all jobs that ended in time. A new one costs more than the thread's wakeup."""

    def __init__(self) -> None:
        super().__init__()
        self.set_result(None)

    def done(self) -> bool:
        return True

    def result(self, timeout: float | None = None) -> None:
        return None


_SUCCEEDED: Final = _Succeeded()


def run_now(job: Job) -> Future[None]:
    """Run a job in this thread."""
    try:
        job()
    except Exception as error:
        failed: Future[None] = Future()
        failed.set_exception(error)
        return failed
    return _SUCCEEDED


def complete(future: Future[None], job: Job) -> None:
    """Run a job, and set its future."""
    try:
        job()
    except Exception as error:
        future.set_exception(error)
    else:
        future.set_result(None)


class DiskThread:
    """A thread that runs jobs in order. Unlike an executor, it outlives the main thread."""

    def __init__(self, name: str) -> None:
        self._jobs: SimpleQueue[tuple[list[Future[None]], Job, threading.Lock | None] | None]
        self._jobs = SimpleQueue()
        self._new_lock = unpatched("_thread", "allocate_lock")
        self._slow_jobs = 0
        self._stopped: Future[None] | None = None
        forksafety.notify_in_children(self)
        start_thread(self._run_jobs, name)

    def submit(self, job: Job) -> Future[None]:
        """Queue a job, and return at once."""
        future: Future[None] = Future()
        self._jobs.put(([future], job, None))
        return future

    def run(self, job: Job, *, is_busy: bool = False) -> Future[None]:
        """Queue a job, and wait up to ``FAST_JOB_S`` for it if recent jobs were that fast.

        A job needs the GIL after each system call, and a computing caller would keep it for
        milliseconds each time. The wait also saves the caller a wakeup through its event loop. A
        caller that ``is_busy`` has other work, which releases the GIL often, and does not wait.
        """
        if is_busy and self._slow_jobs < SLOW_JOBS:
            return self.submit(job)
        futures: list[Future[None]] = []  # both threads may append one; the first is the job's
        finished = self._new_lock()
        finished.acquire()
        self._jobs.put((futures, job, finished))
        if not finished.acquire(True, FAST_JOB_S if self._slow_jobs < SLOW_JOBS else START_S):
            futures.append(Future())
        return futures[0]

    def stop(self) -> Future[None]:
        """End the thread after the queued jobs; the future is done when these are."""
        if self._stopped is None:
            self._stopped = self.submit(lambda: None)
            self._jobs.put(None)
        return self._stopped

    def forked(self) -> None:
        """Do not let ``stop`` wait in a forked child, which has no such thread."""
        self._stopped = _SUCCEEDED

    def _run_jobs(self) -> None:
        for futures, job, finished in jobs_of(self._jobs):
            began_s = time.perf_counter()
            futures.append(run_now(job))
            is_slow = time.perf_counter() - began_s > FAST_JOB_S
            self._slow_jobs = self._slow_jobs + 1 if is_slow else 0
            del job  # it refers to the written data
            if not futures[0].done():
                complete(futures[0], futures[1].result)
            if finished is not None:
                finished.release()
