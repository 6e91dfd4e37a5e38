"""Large calls and results are decoded, checked and copied outside the event loop.

The work takes seconds, during which the member must send heartbeats. Only the commands
themselves run on the event loop. Later commands wait while a result is copied, because the result
may be a part of the state. For queries, see ``memory_queries``.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import time
from collections.abc import AsyncIterator, Callable, Sequence
from concurrent.futures import Future
from functools import partial
from typing import Any, Final, NamedTuple

from consensus.codec import TableView, ValueCodec
from consensus.codec.pieces import LARGE_BYTES as LARGE_BYTES
from consensus.codec.pieces import is_large as is_large
from consensus.machines.outcomes.results import (
    EncodedResult,
    copy_result,
    encoded_result,
    unknown_result,
)
from consensus.runtime.concurrency.starvation import own_jobs
from consensus.runtime.concurrency.threadpool import ThreadPool
from consensus.statemachine import SLICE_S, Steps, T, note_failed_entry
from consensus.types import Entry

_NOT_COPIED: Final = "the call was applied, but its large result could not be copied"


def submit(function: Callable[..., T], /, *args: Any) -> Future[T]:
    """Call a function in a new thread, with the context variables of the caller."""
    pool = ThreadPool("large values", 1)
    try:
        job = pool.submit(contextvars.copy_context().run, function, *args)
    finally:
        pool.close()
    own_jobs.add(job)
    job.add_done_callback(own_jobs.discard)
    return job


def has_many_objects(result: Any) -> bool:
    """Return whether encoding a result takes too long for the event loop."""
    return type(result) is not EncodedResult and is_large(result)


def thread_steps(function: Callable[..., T], /, *args: Any) -> Steps[T]:
    """Return the result of a function that runs in another thread."""
    yield (done := submit(function, *args))
    return done.result()


async def outside_loop(is_needed: bool, function: Callable[..., T], /, *args: Any) -> T:
    """Return the result of a function, which runs in another thread if that is needed."""
    return await asyncio.wrap_future(submit(function, *args)) if is_needed else function(*args)


@contextlib.asynccontextmanager
async def idle_timeout(seconds: float, progress: Callable[[], object]) -> AsyncIterator[None]:
    """Like ``asyncio.timeout``, but extended while the event loop computes, as for a snapshot.

    It is also extended whenever the result of ``progress`` changes.
    """
    loop = asyncio.get_running_loop()

    async def extend(timeout: asyncio.Timeout) -> None:
        while True:
            began_s, before = time.thread_time(), progress()
            await asyncio.sleep(seconds / 10)
            is_busy = time.thread_time() - began_s > seconds / 100 or progress() != before
            if is_busy and not timeout.expired():
                timeout.reschedule(loop.time() + seconds)

    async with asyncio.timeout(seconds) as timeout:
        task = loop.create_task(extend(timeout))
        try:
            yield
        finally:
            task.cancel()


class LargeChecks:
    """Checks large commands in another thread. Later commands wait, so the order is kept."""

    def __init__(self) -> None:
        self.is_allowed = False
        """Whether the checks are those of the framework, which any thread may run."""
        self.waiting = 0
        self._turn = asyncio.Lock()

    async def run(self, size: int, check: Callable[..., T], /, *args: Any) -> T:
        """Return the result of ``check``, for commands of together ``size`` bytes."""
        self.waiting += 1
        try:
            async with self._turn:
                return await outside_loop(self.is_allowed and size > LARGE_BYTES, check, *args)
        finally:
            self.waiting -= 1

    async def wait_for_earlier(self) -> None:
        """Wait until the commands that came first are checked."""
        await self.run(0, lambda: None)


class _LargeResult(NamedTuple):
    copy: Callable[[Any], Any]
    value: Any


class LargeWork:
    """The large calls and results of one machine in memory."""

    def __init__(self) -> None:
        self._may_defer = False
        """Whether ``apply_steps`` receives the result of the running command directly."""
        self._decoded: tuple[bytes, Future[Any]] | None = None

    def apply_steps(
        self,
        apply: Callable[[Entry], Any],
        decode: Callable[[bytes, None], Any] | None,
        entries: Sequence[Entry],
        prepare: Callable[[Entry], Steps[None]] | None = None,
    ) -> Steps[list[Any]]:
        """Apply entries in slices of time. A large command is passed to ``decode`` first, in
        another thread; ``apply`` gets the result from ``decoded``. The steps of ``prepare`` precede
        each entry. Without ``decode``, the program or a check needs each command in one step.
        """
        results: list[Any] = []
        deadline_s = time.monotonic() + SLICE_S
        for entry in entries:
            if results and time.monotonic() > deadline_s:
                yield None
                deadline_s = time.monotonic() + SLICE_S
            if len(entry.command) > LARGE_BYTES and decode:
                yield (done := submit(decode, entry.command, None))
                self._decoded = entry.command, done
            if prepare and decode:
                yield from prepare(entry)
            try:
                self._may_defer = decode is not None
                result = apply(entry)
                self._may_defer = False
                if type(result) is _LargeResult:
                    yield (done := contextvars.Context().run(submit, *result))
                    result = unknown_result(_NOT_COPIED) if done.exception() else done.result()
                results.append(result)
            except BaseException as error:
                self._may_defer = False
                note_failed_entry(error, entry, results)
                raise
        return results

    def command_result(self, result: Any, codec: ValueCodec, as_text: bool) -> Any:
        """Return a command's result as text, or as a copy.

        For a large result, return what lets ``apply_steps`` do that in another thread.
        """
        if type(result) is TableView:  # it would count as large as its table
            result = dict(result.items())
        # A query may add a key to a defaultdict while the other thread reads it.
        if self._may_defer and not codec.classes.has_defaults and is_large(result):
            copy = partial(encoded_result, codec=codec) if as_text else copy_result
            return _LargeResult(copy, result)
        return encoded_result(result, codec) if as_text else copy_result(result)

    def decoded(self, command: bytes) -> Future[Any] | None:
        """Return the decoding of a command once, if another thread has done it."""
        found, self._decoded = self._decoded, None
        return found[1] if found and found[0] is command else None
