"""A pool of threads that also works under gevent and after the main thread has ended."""

from __future__ import annotations

from _queue import SimpleQueue  # gevent replaces the class in ``queue``
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from typing import Any

from consensus.runtime.concurrency.threads import jobs_of, start_thread

_Job = tuple[Future[Any], Callable[[], Any]]


class ThreadPool:
    """Runs functions in up to ``size`` daemon threads. One thread at a time may use the pool."""

    def __init__(self, name: str, size: int) -> None:
        self._name = name
        self._size = size
        self._jobs: SimpleQueue[_Job | None] = SimpleQueue()
        self._threads = 0

    @property
    def is_started(self) -> bool:
        return self._threads > 0

    def submit[T](self, function: Callable[..., T], /, *args: Any) -> Future[T]:
        """Return the future result of a call. A call that is cancelled in time does not run."""
        future: Future[T] = Future()
        if self._threads < self._size:
            start_thread(partial(_work, self._jobs), f"raftyard {self._name}")
            self._threads += 1
        self._jobs.put((future, partial(function, *args)))
        return future

    def close(self) -> None:
        """Let the threads end after the submitted calls. A later call starts new ones."""
        for _ in range(self._threads):
            self._jobs.put(None)
        self._jobs, self._threads = SimpleQueue(), 0


def _work(jobs: SimpleQueue[_Job | None]) -> None:
    for future, function in jobs_of(jobs):
        if future.set_running_or_notify_cancel():
            try:
                future.set_result(function())
            except BaseException as error:
                future.set_exception(error)
        del future, function  # an idle thread keeps no result alive
