"""The simulated counterpart of a thread that writes files while its member continues."""

from __future__ import annotations

import contextlib
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial

import attrs

from chaos.sim.disk import SimulatedCrash
from chaos.sim.eventloop import EventLoop
from consensus.storage.jobs import Job, complete, run_now


@attrs.define(eq=False)
class SimulatedJobs:
    """Runs jobs in order. Each takes effect at its end, so nothing is durable before.

    Args:
        draw_duration: returns the microseconds of the next job; 0 if its caller waits for it.
        finish: runs a job in the member's process, and lets the member handle its end.
    """

    _loop: EventLoop
    _draw_duration: Callable[[], int]
    _finish: Callable[[Job], None]
    _queue: deque[tuple[Future[None], Job]] = attrs.field(factory=deque, init=False)

    def run(self, job: Job) -> Future[None]:
        future: Future[None] = Future()
        if not self._queue:
            duration = self._draw_duration()
            if not duration:
                return run_now(job)
            self._loop.call_at(self._loop.now + duration, self._end, future)
        self._queue.append((future, job))
        return future

    def schedule(self) -> None:
        """Draw the end of the oldest job. If it has one already, the earlier end applies."""
        if self._queue:
            self._loop.call_at(self._loop.now + self._draw_duration(), self._end, self._queue[0][0])

    def crash(self) -> None:
        """Run the oldest job until the disk raises ``SimulatedCrash``, and forget all jobs."""
        if self._queue:
            self._loop.count("crash during a write")
            with contextlib.suppress(SimulatedCrash):
                complete(*self._queue[0])
            self._queue.clear()

    def _end(self, future: Future[None]) -> None:
        if self._queue and self._queue[0][0] is future:
            _, job = self._queue.popleft()
            self.schedule()
            self._finish(partial(self._complete, future, job))

    def _complete(self, future: Future[None], job: Job) -> None:
        try:
            complete(future, job)
        except SimulatedCrash:
            self._queue.clear()  # no later job has begun
            raise
