"""Passes work from any thread to an event loop, and the outcomes back.

Waking a thread costs more than replicating a command, so jobs that arrive together share one
wake-up in each direction. There are no locks: a signal handler may call while it interrupts a call.

Each step on shared data is one atomic operation. Between any two steps of a caller, another thread
or a signal handler may run, or an exception may be raised. The order of the steps makes that safe:

- No job is forgotten. A caller appends its job and then sends the wake-up; the loop resets the
  wake-up and then takes jobs. So a caller that finds a wake-up under way has appended in time.
- No job waits for a ``LoopThread`` that has ended. The thread sets ``closed`` and then refuses all
  jobs; a caller appends and then reads ``closed``. So at least one of the two sees the job.
- A job is started or refused once, by the thread whose ``popleft`` returns it.
- No outcome is lost. It is set before the job's own waiter is woken, and a waiter remembers a
  ``put`` that precedes its ``get``.
- An exception in a caller ends only that call. The caller sends the wake-up again, because others
  may rely on it. Only the state of the loop closes the portal, never the type of an exception.
- A forked child has no loop, and refuses a job before it would be appended.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
from collections import defaultdict, deque
from collections.abc import Callable, Coroutine, Iterable
from concurrent.futures import CancelledError
from functools import partial
from typing import Any, Final, cast

from consensus.errors import ConsensusError, Halted, OutcomeUnknown, Stopped
from consensus.runtime.concurrency.threads import Waiter, new_waiter, unpatched
from consensus.runtime.concurrency.turns import Turns
from consensus.runtime.concurrency.wakeup import Wakeup
from consensus.runtime.logerrors import loggable
from consensus.runtime.system import forksafety

Loop = asyncio.AbstractEventLoop

GATHERED_THREADS_MIN: Final = 4
GATHER_PAUSES_MAX: Final = 4
RESUME_S: Final = 0.00002
GATHER_PAUSE_S_MAX: Final = 0.0005
"""Threads that were woken together often call again at once, but each needs the GIL first. The loop
pauses until they have had it, ``RESUME_S`` for each, so that their calls form one batch."""

_sleep: Final = unpatched("time", "sleep")
_WOULD_BLOCK: Final = (
    "this blocking call would stop the event loop that must answer it. In a coroutine, use `await "
    "proxy.method.aio(...)`, `async for` or `async with`; commands and queries cannot call a proxy"
)


class Job:
    """Work for an event loop, which sets ``result`` or ``error`` and then calls ``finish``."""

    __slots__ = ("error", "future", "interrupted", "result", "waiter")
    result: Any

    def __init__(self) -> None:
        self.waiter: Waiter | None = None
        self.future: asyncio.Future[None] | None = None
        self.error: BaseException | None = None
        self.interrupted = False

    @property
    def abandoned(self) -> bool:
        """Whether the caller no longer waits."""
        return self.interrupted or (self.future is not None and self.future.cancelled())

    def start(self) -> None:
        """Begin the work. Called in the event loop."""
        raise NotImplementedError

    def refuse(self, error: BaseException) -> None:
        """Called instead of ``start`` if the loop has ended."""
        self.error = error

    def outcome(self) -> Any:
        """Return the result, or raise the error."""
        if self.error is not None:
            try:
                raise self.error
            finally:
                self.error = None  # a cycle would keep the frames of the caller
        return self.result


class Portal:
    """The entry to ``loop`` for threads, greenlets and event loops, including ``loop`` itself."""

    closed_reason = "the event loop of the member or client has ended"
    turns: Turns | None = None
    """Only for a loop that runs nothing but the member or client."""

    def __init__(self, loop: Loop) -> None:
        self.loop = loop
        self.closed = False
        self.runs_query: Callable[[], bool] = lambda: False
        """Whether the calling thread runs a query, for which the loop's commands wait."""
        self._process = forksafety.process_id()
        self._is_forked = False
        self._jobs: deque[Job] = deque()
        self._waking_loops: set[Loop] = set()
        """The loops of callers that will send a wake-up. Each loop adds and removes only itself."""
        self._resuming: set[Waiter] = set()
        """The threads that were woken together and have not run since. An entry that an exception
        leaves behind costs ``GATHER_PAUSES_MAX`` pauses, once."""
        self._context = contextvars.Context()
        """Jobs do not inherit the context variables of a caller."""
        self._wakeup = Wakeup(loop, self._start_jobs, self._context)
        # Only the loop uses these two.
        self._tasks: set[asyncio.Task[Any]] = set()
        self._finished: list[Job] = []
        forksafety.notify_in_children(self)

    @property
    def is_forked(self) -> bool:
        """Whether this is the copy of an open portal in a forked child, where no loop runs."""
        if self._process != forksafety.process_id() and not self.closed:
            self.forked()
            forksafety.notice_fork()
        return self._is_forked

    @property
    def has_jobs(self) -> bool:
        """Whether jobs of other threads wait for their start."""
        return bool(self._jobs)

    def would_block(self) -> bool:
        """Return whether the loop's work waits for the calling thread, which thus cannot wait."""
        has_turn = self.turns is not None and self.turns.is_own()
        return has_turn or self.runs_query() or asyncio._get_running_loop() is self.loop

    def wait(self, job: Job) -> None:
        """Start a job and block until it is finished."""
        if self.is_forked:
            job.refuse(self.closed_error())
            return
        if self.would_block():
            job.refuse(loggable(RuntimeError(_WOULD_BLOCK)))
            return
        job.waiter = waiter = new_waiter()
        try:
            self._jobs.append(job)
            self._wake()
            waiter.get()
            self._resuming.discard(waiter)
        except BaseException:  # such as KeyboardInterrupt, perhaps before the loop was woken
            job.interrupted = True
            self._wake()
            raise

    def wait_async(self, job: Job) -> asyncio.Future[None]:
        """Start a job; return a future of the running loop that is done when it is finished."""
        future: asyncio.Future[None] = asyncio.Future()
        job.future = future
        loop = future.get_loop()
        if loop is self.loop and not self.closed:
            job.start()
            return future
        is_first = loop not in self._waking_loops
        if self.closed or (is_first and self.is_forked):  # also while the loop cancels its tasks
            job.refuse(self.closed_error())
            loop.call_soon(_resolve, [future])  # a caller that retries must not block its loop
        elif self.runs_query() or (self.turns and self.turns.is_own()):  # in a query's own loop
            job.refuse(loggable(RuntimeError(_WOULD_BLOCK)))
            future.set_result(None)
        else:
            if is_first:  # one wake-up, after all callers of this iteration
                loop.call_soon(self._wake_from, loop)
                self._waking_loops.add(loop)
            self._jobs.append(job)
        return future

    def run[T](self, call: Coroutine[Any, Any, T], *, writes: bool = True) -> T:
        """Run a coroutine and block until its result is known. An interrupt cancels it.

        If the loop ends first, it raises ``OutcomeUnknown``, or ``Stopped`` unless it ``writes``.
        """
        return cast(T, CoroutineJob(self, call, writes).run())

    async def run_async[T](self, call: Coroutine[Any, Any, T], *, writes: bool = True) -> T:
        """Run a coroutine from any event loop."""
        if asyncio.get_running_loop() is self.loop and not self.closed:
            return await call
        return cast(T, await CoroutineJob(self, call, writes).run_async())

    def call_soon(self, function: Callable[[], object]) -> None:
        """Call a function in the loop, unless the portal is closed by then."""
        if not (self.is_forked or self.closed):
            Wakeup(self.loop, partial(self._call_if_open, function), self._context).send()

    def _call_if_open(self, function: Callable[[], object]) -> None:
        if not self.closed:  # a task that it starts during the loop's last iteration would not run
            function()

    def spawn[T](self, call: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Start a task and keep a reference to it. Called in the loop."""
        task = self.loop.create_task(call, context=contextvars.Context())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def finish(self, jobs: Iterable[Job]) -> None:
        """Wake the callers of jobs."""
        by_loop: dict[Loop, list[asyncio.Future[None]]] = defaultdict(list)
        waiters = []
        for job in jobs:
            if job.waiter is not None:
                waiters.append(job.waiter)
            elif job.future is not None:
                by_loop[job.future.get_loop()].append(job.future)
        if len(waiters) >= GATHERED_THREADS_MIN and self.turns:
            self._resuming.update(waiters)
        for waiter in waiters:
            waiter.put(None)
        for loop, futures in by_loop.items():
            if loop is asyncio._get_running_loop():
                _resolve(futures)
            else:
                with contextlib.suppress(RuntimeError):  # the caller's loop is closed
                    loop.call_soon_threadsafe(_resolve, futures)

    def closed_error(self) -> ConsensusError:
        """Return the error for calls after the end of the loop or a fork."""
        if self.is_forked:
            advice = (
                "this process was forked after the member was started: start the member after "
                "the fork, or use a client"
            )
            return loggable(Halted(advice))
        return Stopped(self.closed_reason)

    def forked(self) -> None:
        if not self.closed:
            self._is_forked = True
        self.closed = True
        self._jobs.clear()
        _inherited.append(self)

    def _wake_from(self, loop: Loop) -> None:
        try:
            self._waking_loops.discard(loop)
            self._wake()
        except BaseException:
            self._waking_loops.discard(loop)
            self._wake()
            raise

    def _wake(self) -> None:
        if not self.closed:
            self._wakeup.send()
        if self.closed or self.loop.is_closed():
            self.closed = True
            self._refuse_jobs()

    def _start_jobs(self, pauses: int = 0) -> None:
        if self._resuming:
            if pauses < GATHER_PAUSES_MAX and not self.closed:
                _sleep(min(len(self._resuming) * RESUME_S, GATHER_PAUSE_S_MAX))
                self.loop.call_soon(self._start_jobs, pauses + 1)
                return
            self._resuming.clear()
        self._wakeup.reset()
        if self.turns:
            self.turns.keeps_gil = len(self._jobs) == 1
        while self._jobs and not self.closed:
            self._jobs.popleft().start()
        if self.closed:
            self._refuse_jobs()

    def _refuse_jobs(self) -> None:
        with contextlib.suppress(IndexError):  # other threads may refuse jobs, too
            while job := self._jobs.popleft():
                job.refuse(self.closed_error())
                self.finish([job])

    def _finish_soon(self, job: Job) -> None:
        """Finish a job together with the others of this iteration of the loop."""
        if job.future is None or self.closed:
            self.finish([job])
            return
        if not self._finished:
            self.loop.call_soon(self._finish_collected)
        self._finished.append(job)

    def _finish_collected(self) -> None:
        jobs = self._finished
        self._finished = []
        self.finish(jobs)


_inherited: list[Portal] = []
"""Portals of the parent process. Freeing them would run the cleanup of the parent's tasks."""


class TaskJob(Job):
    """A job that can continue in a task, which an interrupt of its caller cancels."""

    portal: Portal
    writes = True
    _task: asyncio.Task[Any] | None = None

    def run(self) -> Any:
        """Start the job, and block until its result is known."""
        self.wait()
        return self.outcome()

    def wait(self) -> None:
        """Start the job, and block until it has an outcome."""
        try:
            self.portal.wait(self)
        except BaseException:
            self.portal.call_soon(self._cancel)
            raise

    async def run_async(self) -> Any:
        """Like ``run``, from the running event loop."""
        try:
            await self.portal.wait_async(self)
        except asyncio.CancelledError:
            self.portal.call_soon(self._cancel)
            raise
        return self.outcome()

    def begin(self, call: Coroutine[Any, Any, Any]) -> asyncio.Task[Any] | None:
        """Let a coroutine compute the outcome, unless the caller no longer waits."""
        if self.abandoned:
            call.close()
        else:
            self._task = self.portal.spawn(call)
            self._task.add_done_callback(self.end)
        return self._task

    def end(self, task: asyncio.Task[Any]) -> None:
        """Finish the job with the outcome of a task."""
        if task.cancelled():
            kind = OutcomeUnknown if self.writes else Stopped
            closed = kind(f"the call was interrupted: {self.portal.closed_reason}")
            self.error = closed if self.portal.closed else CancelledError()
        elif (error := task.exception()) is not None:
            self.error = error
        else:
            self.result = task.result()
        self._task = None
        self.portal._finish_soon(self)

    def _cancel(self) -> None:
        if self._task is not None:
            self._task.cancel()


class CoroutineJob(TaskJob):
    """Runs a coroutine; see ``Portal.run``."""

    def __init__(self, portal: Portal, call: Coroutine[Any, Any, Any], writes: bool) -> None:
        super().__init__()
        self.writes = writes
        self.portal = portal
        self._call = call

    def start(self) -> None:
        self.begin(self._call)

    def refuse(self, error: BaseException) -> None:
        self._call.close()
        self.error = error


def _resolve(futures: list[asyncio.Future[None]]) -> None:
    for future in futures:
        if not future.done():
            future.set_result(None)
