"""Answers the unary calls of one event loop iteration together, in one task.

A service may offer a ``Shortcut`` for the most frequent form of a request. It gets the encoded
request before the method's handler, and adds it to a ``CallBatches``.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from functools import cached_property
from typing import Protocol

from kvstore.auth.authenticator import Call

Outcome = bytes | Exception | None
"""The encoded response, or the error; None passes the request on to the method's handler."""


class PendingCall(Protocol):
    """A call that a ``Shortcut`` has taken."""

    ends_s: float
    """The deadline (``time.monotonic``), at which the call ends by itself; it may be infinite."""
    on_abort: Callable[[], object] | None
    """Called if the client leaves or the deadline passes before ``finish``."""

    @property
    def has_ended(self) -> bool:
        """Whether the client has left, or the deadline has passed."""

    @property
    def info(self) -> Call:
        """Identifies the client. Calls of one connection with the same headers share the object."""

    def finish[Result](self, outcome_of: Callable[[Result], Outcome], result: Result) -> None:
        """Continue with ``outcome_of(result)``, unless the call has ended meanwhile."""


Shortcut = Callable[[bytes, PendingCall], bool]
"""Returns whether it takes an encoded request. ``kvstore.rpc.interceptor`` does not check the
call: see ``ServerContext.allows_shortcuts``."""


class CallBatches[Item, Result]:
    """Collects calls, each with an item.

    Args:
        run: takes the items of a batch, and returns a result for each.
        outcome_of: gets the result of each call that still waits.
    """

    def __init__(
        self,
        run: Callable[[list[Item]], Awaitable[Iterable[Result]]],
        outcome_of: Callable[[Result], Outcome],
    ) -> None:
        self._run_items = run
        self._to_outcome = outcome_of
        self._items: list[Item] = []
        self._calls: list[PendingCall] = []
        self._tasks: dict[int, asyncio.Task[None]] = {}

    @cached_property
    def _loop(self) -> asyncio.AbstractEventLoop:
        """The running event loop; ``asyncio.get_running_loop`` makes a system call."""
        return asyncio.get_running_loop()

    def add(self, item: Item, call: PendingCall) -> None:
        """Add a call to the next batch."""
        if not self._items:
            self._tasks[id(self._items)] = self._loop.create_task(self._run())
        self._items.append(item)
        self._calls.append(call)

    async def _run(self) -> None:
        items, calls, self._items, self._calls = self._items, self._calls, [], []
        try:
            await self._answer(items, calls)
        finally:
            del self._tasks[id(items)]

    async def _answer(self, items: list[Item], calls: list[PendingCall]) -> None:
        try:
            results = await self._run_items(items)
        except Exception as error:
            for call in calls:
                call.finish(as_outcome, error)
        else:
            for call, result in zip(calls, results, strict=True):
                call.finish(self._to_outcome, result)


def as_outcome(error: Exception) -> Outcome:
    """Return an error as the outcome of a call."""
    return error
