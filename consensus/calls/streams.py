"""The subscriber's side of watches, events and status changes."""

import asyncio
import time
from collections import deque
from collections.abc import Callable
from typing import Any, Final, Self

from consensus.calls.dispatcher import Dispatcher, Target
from consensus.calls.links import Poll
from consensus.calls.options import CallOptions
from consensus.errors import Stopped
from consensus.types import Consistency

SKIP: Final[Any] = object()
"""Returned by the decoder of a stream for an item that the subscriber does not want."""


class Stream[T]:
    """A stream of values that you read with ``for`` or ``async for``.

    The stream resumes after elections and lost connections, however long they last. To end the
    iteration, call ``close`` or leave the stream's ``with`` or ``async with`` block.

    Raises (when it is read):
        ReadFailed: the subscription could not begin within the timeout of its proxy.
        Halted, Stopped: its replica has halted or was stopped, or its client was closed.
    """

    def __init__(
        self,
        dispatcher: Callable[[], Dispatcher],
        target: Target,
        poll: Poll,
        timeout_s: float,
        decode: Callable[[Any], T],
    ) -> None:
        self._dispatcher = dispatcher
        self._subscription = _Subscription(target, poll, timeout_s)
        self._decode = decode

    def get(self, timeout_s: float | None = None) -> T:
        """Block until the next value arrives, and return it.

        Raises:
            TimeoutError: no value arrived within ``timeout_s`` seconds. You can call ``get`` again
                without missing a value.
        """
        ends_s = None if timeout_s is None else time.monotonic() + timeout_s
        while (value := self._take()) is SKIP:
            self._receive(ends_s)
        return value

    async def get_async(self, timeout_s: float | None = None) -> T:
        """Like ``get``, without blocking the running event loop. Cancelling it loses no value."""
        ends_s = None if timeout_s is None else time.monotonic() + timeout_s
        while (value := self._take()) is SKIP:
            await self._receive_async(ends_s)
        return value

    def close(self) -> None:
        """End the iteration. You can call this method from any thread or signal handler."""
        self._subscription.close()

    __del__ = close

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> T:
        try:
            return self.get()
        except Stopped:
            if self._subscription.closed:
                raise StopIteration from None
            raise

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        try:
            return await self.get_async()
        except Stopped:
            if self._subscription.closed:
                raise StopAsyncIteration from None
            raise

    def __enter__(self) -> Self:
        if not self._subscription.has_begun:
            self._receive(None)
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        if not self._subscription.has_begun:
            await self._receive_async(None)
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        self.close()

    def _take(self) -> T:
        """Return the next value that was received, or ``SKIP``."""
        if self._subscription.closed:
            raise Stopped("the stream was closed")
        value: T = SKIP
        while value is SKIP:
            try:
                item = self._subscription.items.popleft()
            except IndexError:
                break
            value = self._decode(item)
        return value

    def _receive(self, ends_s: float | None) -> None:
        dispatcher = self._dispatcher()
        dispatcher.portal.run(self._subscription.receive(dispatcher, ends_s), writes=False)

    async def _receive_async(self, ends_s: float | None) -> None:
        dispatcher = self._dispatcher()
        receiving = self._subscription.receive(dispatcher, ends_s)
        await dispatcher.portal.run_async(receiving, writes=False)


class _Subscription:
    """A cursor with at most one poll. It does not refer to its stream, which can thus be freed."""

    def __init__(self, target: Target, poll: Poll, timeout_s: float) -> None:
        self.items: deque[Any] = deque()
        self.closed = False
        self._target = target
        self._poll = poll
        self._options = CallOptions(Consistency.SERIALIZABLE, timeout_s)
        self._polling: tuple[Dispatcher, asyncio.Task[Exception | None]] | None = None

    @property
    def has_begun(self) -> bool:
        return self._poll.waits

    async def receive(self, dispatcher: Dispatcher, ends_s: float | None) -> None:
        """Wait for the answer to a poll. The poll continues after a timeout."""
        if self.items:
            return
        if self._polling is None or self._polling[0] is not dispatcher or self._polling[1].done():
            previous, self._polling = self._polling, None
            if previous is not None and previous[0] is dispatcher:
                _raise_error_of(previous[1])
            self._polling = dispatcher, dispatcher.portal.spawn(self._ask(dispatcher))
        task = self._polling[1]
        if self.closed:
            task.cancel()
        await asyncio.wait([task], timeout=None if ends_s is None else ends_s - time.monotonic())
        if not task.done():
            raise TimeoutError("no value arrived in time")
        if self._polling == (dispatcher, task):
            self._polling = None
        _raise_error_of(task)

    def close(self) -> None:
        self.closed = True
        if (polling := self._polling) is not None:
            polling[0].portal.call_soon(polling[1].cancel)

    async def _ask(self, dispatcher: Dispatcher) -> Exception | None:
        poll = self._poll
        try:
            items, cursor = await dispatcher.read(self._target, poll, self._options)
        except Exception as error:  # perhaps nobody waits
            return error
        if poll is self._poll:  # otherwise the poll of another dispatcher was answered first
            self._poll = poll._replace(cursor=cursor, waits=True)
            self.items.extend(items)
        return None


def _raise_error_of(task: asyncio.Task[Exception | None]) -> None:
    if not task.cancelled() and (error := task.result()) is not None:
        raise error
