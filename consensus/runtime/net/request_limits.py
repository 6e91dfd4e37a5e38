"""Limits the time and the memory that requests take, for all ports of one event loop."""

from __future__ import annotations

import asyncio
import time
import weakref
from collections.abc import Callable
from typing import Final

UNFINISHED_BYTES_MAX: Final = 64 << 20
"""Received bytes of all requests that have not arrived completely."""
UNANSWERED_BYTES_MAX: Final = 128 << 20
"""Bytes of all complete requests that wait for their answers."""
SMALL_BYTES: Final = 16 << 10
"""An unfinished request up to this size is not counted, so large ones cannot displace it."""
PRECEDENCE_S: Final = 10.0
"""Seconds in which an unfinished request has precedence over later ones, and in which a client that
reads nothing keeps memory that other answers need."""
STALLED_S: Final = 60.0
"""A request ends if it grows by less than ``SMALL_BYTES`` in so many seconds, and a connection
ends if its client reads nothing of an answer."""

TOO_MANY_BYTES: Final = "this member holds too many bytes of requests: try again later"


class RequestMemory:
    """The bytes of the requests and answers in one event loop."""

    def __init__(self) -> None:
        self.unanswered_bytes = self.unfinished_bytes = 0
        self.unfinished: dict[UnfinishedRequest, float] = {}
        """The counted requests with the time when each became large, the oldest first."""
        self.unread_bytes = 0
        self.unread: dict[asyncio.WriteTransport, int] = {}
        """The bytes of answers that wait for each client, the longest without progress first."""

    def reserve(self, size: int) -> bool:
        """Count a complete request until ``release``; return False if there is no room."""
        if self.unanswered_bytes + size > UNANSWERED_BYTES_MAX:
            return False
        self.unanswered_bytes += size
        return True

    def release(self, size: int) -> None:
        """Forget a request that was answered."""
        self.unanswered_bytes -= size


_memories: Final[weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, RequestMemory]] = (
    weakref.WeakKeyDictionary()
)


def request_memory() -> RequestMemory:
    """Return the ``RequestMemory`` of the running event loop."""
    loop = asyncio.get_running_loop()
    return _memories.get(loop) or _memories.setdefault(loop, RequestMemory())


class UnfinishedRequest:
    """The request that a connection is receiving. After ``finish`` it stands for the next one.

    Args:
        on_stalled: closes the connection.
        on_displaced: drops the received bytes, because other requests need the memory.
    """

    def __init__(self, on_stalled: Callable[[], None], on_displaced: Callable[[], None]) -> None:
        self._on_stalled = on_stalled
        self._on_displaced = on_displaced
        self._memory = request_memory()
        self._timer: asyncio.TimerHandle | None = None
        self.size = 0

    def update(self, size: int) -> None:
        """Record that ``size`` bytes have arrived so far. This may displace any request."""
        if self._timer is None:
            self._check_later()
        memory, previous, self.size = self._memory, self.size, size
        if self in memory.unfinished:
            memory.unfinished_bytes += size - previous
        elif size > SMALL_BYTES:
            memory.unfinished[self] = time.monotonic()
            memory.unfinished_bytes += size
        while memory.unfinished_bytes > UNFINISHED_BYTES_MAX:
            displaced, began_s = next(iter(memory.unfinished.items()))
            if time.monotonic() < began_s + PRECEDENCE_S:
                displaced = next(reversed(memory.unfinished))
            displaced.finish()
            displaced._on_displaced()

    def finish(self) -> None:
        """Record that the request is complete, or that its connection has ended."""
        if self._timer is not None:
            self._timer.cancel()
            if self._memory.unfinished.pop(self, None) is not None:
                self._memory.unfinished_bytes -= self.size
            self._timer, self.size = None, 0

    def _check_later(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(STALLED_S, self._check, self.size)

    def _check(self, previous: int) -> None:
        if self.size >= previous + SMALL_BYTES:
            self._check_later()
        else:
            self.finish()
            self._on_stalled()
