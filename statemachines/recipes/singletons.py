"""A function that runs on one process at a time."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import math
import threading
from collections.abc import Callable, Iterator
from typing import Any, Final, Self

from consensus.errors import ConsensusError, Halted, PermissionDenied, Refused, Removed
from consensus.runtime.annotations import signature_of
from consensus.runtime.concurrency.threads import Flag
from consensus.runtime.logs import get_logger
from statemachines.checks import DELAY_MS_MAX, check_text
from statemachines.lock import Locks
from statemachines.recipes.leases import (
    TTL_S,
    UNAVAILABLE,
    Lease,
    check_proxy,
    check_seconds,
    until,
)
from statemachines.recipes.locks import Request, new_request
from statemachines.recipes.outages import Outage, retry_s

log = get_logger(__name__)

RESTART_S: Final = 1.0
"""Seconds after a failure before this process asks for the lock again."""


def singleton(
    locks: Locks,
    name: str,
    function: Callable[[Lease], object],
    *,
    interval_s: float | None = None,
    ttl_s: float = TTL_S,
) -> Singleton:
    """Run a function in one process at a time, in the background of a ``with`` block.

    Example::

        with singleton(locks, "report", write_report, interval_s=60):
            serve_forever()

    The processes compete for a lock, and the holder calls ``function(lease)`` in a thread. With
    ``async with``, a coroutine function runs as a task instead. When the lock is lost or the block
    ends, ``lease.lost`` becomes true, and a coroutine is cancelled.

    If the function raises an exception, including ``SystemExit``, the exception is logged without
    its message and the lock passes to the next process. If the member is removed from its group,
    the singleton logs this once and stops.

    Args:
        locks: a proxy for ``Locks``.
        name: the name of the lock.
        function: the function to run. It receives the ``Lease``.
        interval_s: call the function again this many seconds after it returns, in whichever process
            holds the lock by then. The group records when the last run finished. With None, the
            function is called once each time this process acquires the lock, and the process keeps
            the lock after the function returns.
        ttl_s: if the active process dies, another takes over after this many seconds.

    Raises:
        PermissionDenied: the client's credential does not permit commands. The singleton logs the
            error and stops immediately, and the error is raised when the block ends.
    """
    check_proxy("singleton", locks, Locks)
    check_text("name", name)
    check_seconds("ttl_s", ttl_s)
    if interval_s is not None:
        check_seconds("interval_s", interval_s, most_ms=DELAY_MS_MAX)
    try:
        with contextlib.suppress(ValueError):  # some built-in functions have no signature
            signature_of(function).bind(None)
    except TypeError:
        raise TypeError(f"{function!r} must be a function of one argument, the lease") from None
    return Singleton(lambda: new_request(locks, name, ttl_s), function, interval_s)


class Singleton:
    """The context manager that ``singleton`` returns. Its end waits for the function."""

    def __init__(
        self,
        new_request: Callable[[], Request],
        function: Callable[[Lease], Any],
        interval_s: float | None,
    ) -> None:
        self._new_request = new_request
        self._function = function
        self._interval_s = interval_s
        self._stopping = Flag()
        self._request: Request | None = None
        self._thread = threading.Thread(target=self._run, name="raftyard singleton", daemon=True)
        self._task: asyncio.Task[None] | None = None
        self._ended = Flag()
        self._denied: PermissionDenied | None = None
        self._outage = Outage()

    def __enter__(self) -> Self:
        if inspect.iscoroutinefunction(self._function):
            raise TypeError("a coroutine function needs `async with singleton(...)`")
        self._begin()
        self._thread.start()
        return self

    def __exit__(self, *exc_info: object) -> None:
        if self._stop():
            self._ended.wait()
        if self._denied is not None and not any(exc_info):
            raise self._denied

    async def __aenter__(self) -> Self:
        if not inspect.iscoroutinefunction(self._function):
            return self.__enter__()
        self._begin()
        self._task = asyncio.create_task(self._run_async())
        self._task.add_done_callback(lambda _: self._ended.set())
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        if self._stop():
            await self._ended.wait_async()
        if self._denied is not None and not any(exc_info):
            raise self._denied

    def _begin(self) -> None:
        if self._request is not None:
            raise RuntimeError("this result of singleton() was used: call it for each block")
        self._request = self._new_request()  # raises here if the replica was not started

    def _stop(self) -> bool:
        """Tell the function to return; its lock is renewed until it has."""
        if self._request is None or self._request.portal.is_forked:
            return False
        self._stopping.set()
        self._request.lease._lost.set()
        return True

    def _requests(self) -> Iterator[Request]:
        while True:
            request = self._request = self._new_request()
            if self._stopping or request.portal.closed:
                return
            yield request

    async def _acquire(self, request: Request) -> Lease | None:
        """Return the lease when the next run is due, or when it is lost."""
        try:
            lease = await until(self._stopping.wait_async(), request.acquire())
        except PermissionDenied as error:  # no further attempt can succeed
            self._denied = error
            self._give_up(request, error)
            return None
        if lease is not None and self._interval_s is not None:
            await until(lease.wait_lost_async(), _wait_for_next_run(request, self._interval_s))
        return lease

    def _give_up(self, request: Request, error: ConsensusError) -> None:
        self._stopping.set()
        log.error("a singleton cannot run", lock=request.what, reason=str(error))

    async def _finish_run(self, request: Request) -> None:
        """Record the return of the function, and wait for the next run."""
        if self._interval_s is not None:
            recording = request.portal.spawn(_record_run(request))
            if await request.wait_briefly(recording, self._stopping):
                recording.result()
        await request.lease.wait_lost_async(self._interval_s)

    async def _call_async(self, lease: Lease) -> bool:
        try:
            await self._function(lease)
        except SystemExit as error:  # in a task it would end the event loop
            raise RuntimeError(f"{self._function!r} called sys.exit({error.code!r})") from error
        except asyncio.CancelledError as error:
            if (task := asyncio.current_task()) and task.cancelling():
                raise
            raise RuntimeError(f"{self._function!r} awaited something cancelled") from error
        return True

    def _call(self, lease: Lease) -> None:
        if inspect.iscoroutine(result := self._function(lease)):
            result.close()
            raise _CoroutineReturnedError(
                "the function returned a coroutine, which was not run: pass the `async def` "
                "function itself, or a functools.partial of it, to `async with singleton(...)`"
            )

    def _run(self) -> None:
        try:
            for request in self._requests():
                try:
                    with self._logging_errors(request):
                        lease = request.portal.run(self._acquire(request))
                        while lease is not None and not lease.lost:
                            self._call(lease)
                            request.portal.run(self._finish_run(request))
                finally:
                    with contextlib.suppress(ConsensusError):
                        request.portal.run(request.release())
                self._stopping.wait(RESTART_S)
        finally:
            self._ended.set()

    async def _run_async(self) -> None:
        for request in self._requests():
            try:
                with self._logging_errors(request):
                    lease = await request.portal.run_async(self._acquire(request))
                    while lease is not None and not lease.lost:
                        if await until(lease.wait_lost_async(), self._call_async(lease)):
                            await request.portal.run_async(self._finish_run(request))
            finally:
                with contextlib.suppress(ConsensusError):
                    await request.portal.run_async(request.release())
            await self._stopping.wait_async(RESTART_S)

    @contextlib.contextmanager
    def _logging_errors(self, request: Request) -> Iterator[None]:
        try:
            yield
        except ConsensusError as error:
            if self._stopping or request.portal.closed:
                return
            if isinstance(error, Removed):
                self._give_up(request, error)
            elif not isinstance(error, (Halted, *UNAVAILABLE)) or self._outage.begins():
                log.warning("a singleton was interrupted", lock=request.what, reason=str(error))
        except BaseException as error:
            endings = asyncio.CancelledError, KeyboardInterrupt, GeneratorExit
            if self._task is not None and isinstance(error, endings):
                raise  # the task was cancelled, or the user has pressed Ctrl-C
            log.error("a singleton failed", lock=request.what, exc_info=error)


class _CoroutineReturnedError(TypeError):
    """A blocking singleton's function has returned a coroutine. The message has no user data."""

    is_loggable = True


async def _record_run(request: Request) -> None:
    with contextlib.suppress(TimeoutError, Refused, *UNAVAILABLE):
        async with asyncio.timeout(max(request.lease._left_s(), 0)):
            await request.call_as_holder("finish_run")


async def _wait_for_next_run(request: Request, interval_s: float) -> None:
    while True:
        try:
            found = await request.call_as_holder("next_run", math.ceil(interval_s * 1000))
        except UNAVAILABLE as error:
            await asyncio.sleep(retry_s(error))
        else:
            await asyncio.sleep(found["wait_ms"] / 1000 if found else 0)
            return
