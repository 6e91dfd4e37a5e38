"""A mutual exclusion lock that is fair between clients, so that many requests delay only their own
client."""

from __future__ import annotations

import asyncio
from collections import OrderedDict, deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager


class TooManyWaiting(Exception):
    """The queue, or the part of one client, is full."""


class FairQueue:
    """A lock that waiting clients get in turn, each for its oldest request.

    ``total_max`` requests may wait, ``client_max`` of them from the same client. When the queue is
    full, the client with the most waiting requests loses its newest one, so that a few clients
    cannot keep all others out.
    """

    def __init__(self, total_max: int, client_max: int) -> None:
        self._total_max = total_max
        self._client_max = client_max
        self._total = 0
        self._locked = False
        self._waiting: OrderedDict[str, deque[asyncio.Future[bool]]] = OrderedDict()
        """The ``_total`` requests, with no empty deque. A result says whether it has the lock."""

    @asynccontextmanager
    async def lock(self, client: str) -> AsyncIterator[None]:
        """Hold the lock during the block; raise ``TooManyWaiting`` if a limit is reached."""
        if self._locked:
            await self._wait(client)
        self._locked = True
        try:
            yield
        finally:
            self._release()

    async def _wait(self, client: str) -> None:
        self._make_room(len(self._waiting.get(client, ())))
        waiter = asyncio.get_running_loop().create_future()
        self._waiting.setdefault(client, deque()).append(waiter)
        self._total += 1
        try:
            has_lock = await waiter
        except asyncio.CancelledError:
            if waiter in self._waiting.get(client, ()):
                self._remove(client, waiter)
            elif not waiter.cancelled() and waiter.result():
                self._release()
            raise
        if not has_lock:
            raise TooManyWaiting

    def _make_room(self, own_count: int) -> None:
        """Make room for a client that has ``own_count`` requests, or raise ``TooManyWaiting``."""
        if own_count >= self._client_max:
            raise TooManyWaiting
        if self._total >= self._total_max:
            busiest, requests = max(self._waiting.items(), key=lambda each: len(each[1]))
            if len(requests) <= own_count + 1:
                raise TooManyWaiting
            self._remove(busiest, newest := requests[-1])
            if not newest.cancelled():
                newest.set_result(False)

    def _release(self) -> None:
        """Pass the lock to the next client, which moves to the end of the queue."""
        while self._waiting:
            client, requests = next(iter(self._waiting.items()))
            self._waiting.move_to_end(client)
            self._remove(client, oldest := requests[0])
            if not oldest.cancelled():
                oldest.set_result(True)
                return
        self._locked = False

    def _remove(self, client: str, waiter: asyncio.Future[bool]) -> None:
        self._waiting[client].remove(waiter)
        self._total -= 1
        if not self._waiting[client]:
            del self._waiting[client]
