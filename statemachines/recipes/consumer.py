"""A consumer of a ``Queue`` that blocks until there is an item."""

from __future__ import annotations

import asyncio
import contextlib
import math
import sys
from collections.abc import AsyncIterator, Iterator
from typing import Any, Final

from consensus.errors import ConsensusError, Refused
from consensus.runtime.logs import get_logger
from consensus.runtime.threads import Flag
from statemachines.queue import Queue
from statemachines.recipes.leases import (
    RETRY_S,
    UNAVAILABLE,
    Lease,
    LeaseLost,
    check_proxy,
    check_seconds,
    new_owner,
    portal_of,
    until,
)

log = get_logger(__name__)

TTL_S: Final = 10.0


def consume(queue: Queue, *, ttl_s: float = TTL_S, idle_s: float | None = None) -> Consumer:
    """Return the items of a queue as they arrive, for ``for`` or ``async for``.

    Example::

        for job in consume(jobs):
            resize(job.item)

    A job is removed when the loop asks for the next one. If the loop ends earlier, by an exception
    or ``break``, or if the process dies, the job returns to the queue.

    Args:
        queue: a proxy.
        ttl_s: seconds after which the job of a dead process returns.
        idle_s: end the loop after so many seconds without a job; None waits without a limit.
    """
    check_proxy("consume", queue, Queue)
    check_seconds("ttl_s", ttl_s)
    if idle_s is not None:
        check_seconds("idle_s", idle_s, 0)
    return Consumer(queue, ttl_s, idle_s)


class Job(Lease):
    """An item that this process has claimed.

    Attributes:
        item: what was pushed.
        id: its number in the queue.
        deliveries: how often it was claimed, including this time.
    """

    def __init__(self, queue: Queue, ttl_s: float) -> None:
        super().__init__("the claim of a job", ttl_s)
        self.item: Any = None
        self.id = self.deliveries = 0
        self._queue = queue
        self._portal = portal_of(queue)
        self._settling: asyncio.Task[Exception | None] | None = None

    def ack(self) -> None:
        """Remove the job now, as before a ``break``. Raises ``LeaseLost`` if it has returned."""
        self._portal.run(self._settle(done=True))

    async def ack_async(self) -> None:
        """Like ``ack``, without blocking the running event loop."""
        await self._portal.run_async(self._settle(done=True))

    def release(self) -> None:
        """Return the job to its place in the queue."""
        self._portal.run(self._settle(done=False))

    async def release_async(self) -> None:
        """Like ``release``, without blocking the running event loop."""
        await self._portal.run_async(self._settle(done=False))

    async def _claim(self, worker: str) -> bool:
        ttl_ms = math.ceil(self._ttl_s * 1000)
        claim = await self._request(self._queue.claim.aio(worker, ttl_ms))
        if claim is None:
            return False
        self.item, self.id, self.token = claim["item"], claim["id"], claim["receipt"]
        self.deliveries = claim["deliveries"]
        return await self._keep(
            self._portal, lambda: self._queue.extend.aio(self.id, self.token, ttl_ms)
        )

    async def _settle(self, *, done: bool) -> None:
        if (error := await asyncio.shield(self._start_settling(done))) and done:
            raise error

    def _start_settling(self, done: bool = False) -> asyncio.Task[Exception | None]:
        if self._settling is None:  # the first decision counts
            self._settling = self._portal.spawn(self._send_decision(done))
        return self._settling

    async def _send_decision(self, done: bool) -> Exception | None:
        try:
            if self.token:
                await (self._queue.ack if done else self._queue.release).aio(self.id, self.token)
        except Refused:
            return LeaseLost(f"the claim of job {self.id} has expired")
        except ConsensusError as error:
            return error
        finally:
            self._end()
        return None


class Consumer:
    """What ``consume`` returns. Several threads or tasks can iterate over it."""

    def __init__(self, queue: Queue, ttl_s: float, idle_s: float | None) -> None:
        self._queue = queue
        self._ttl_s = ttl_s
        self._idle_s = idle_s
        self._closed = Flag()

    def close(self) -> None:
        """End the loop after the current job. Any thread and any signal handler may call it."""
        self._closed.set()

    def __iter__(self) -> Iterator[Job]:
        while not self._closed:
            with self._next_job() as job:
                if not job._portal.run(self._claim(job), writes=False):
                    return
                try:
                    yield job
                except GeneratorExit:  # before the program goes on, perhaps to stop its replica
                    if not sys.is_finalizing() and asyncio._get_running_loop() is None:
                        with contextlib.suppress(ConsensusError):
                            job.release()
                    raise
                with _logging_redelivery(job):
                    job.ack()

    async def __aiter__(self) -> AsyncIterator[Job]:
        while not self._closed:
            with self._next_job() as job:
                if not await job._portal.run_async(self._claim(job), writes=False):
                    return
                yield job
                with _logging_redelivery(job):
                    await job.ack_async()

    @contextlib.contextmanager
    def _next_job(self) -> Iterator[Job]:
        job = Job(self._queue, self._ttl_s)
        try:
            yield job
        except BaseException:
            job._portal.call_soon(job._start_settling)
            raise

    async def _claim(self, job: Job) -> bool:
        while not self._closed:
            try:
                if not await until(self._closed.wait_async(), self._wait_for_item()):
                    break
                if await job._claim(new_owner()):
                    return True
            except UNAVAILABLE as error:
                if self._idle_s is not None:
                    raise
                log.warning("a consumer waits for its group", reason=str(error))
                await asyncio.sleep(RETRY_S)
        return False

    async def _wait_for_item(self) -> bool:
        async with self._queue.size.watch() as sizes:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._idle_s):
                    async for size in sizes:
                        if size["free"]:
                            return True
        return False


@contextlib.contextmanager
def _logging_redelivery(job: Job) -> Iterator[None]:
    try:
        yield
    except (LeaseLost, *UNAVAILABLE) as error:
        log.warning("a finished job may be delivered again", id=job.id, reason=str(error))
