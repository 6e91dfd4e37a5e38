"""Takes a snapshot at an index on which the members agree without a message, as hashes do.

Each member is told the same time. It takes the snapshot before the first command with that
timestamp or a later one, or shortly after that time if there is no such command.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from typing import Final

from consensus.errors import QueueFull
from consensus.node.parts import NodeParts
from consensus.statemachine import StateSnapshot, Steps, freeze

IDLE_DELAY_S: Final = 0.5

Captured = tuple[int, StateSnapshot]
"""An index, and the snapshot after it."""


class StateCapture:
    """The one request that a member takes at a time. ``take`` begins a snapshot."""

    def __init__(self, parts: NodeParts, take: Callable[[], Captured]) -> None:
        self._parts = parts
        self._take = take
        self.due_ms = math.inf
        self._result: asyncio.Future[Captured] | None = None

    async def at(self, clock_ms: int) -> Captured:
        """Return the frozen state before that timestamp. The caller releases the snapshot."""
        if self._result is not None:
            raise QueueFull("this member takes part in another comparison")
        result: asyncio.Future[Captured] = asyncio.get_running_loop().create_future()
        self._result = result
        self.due_ms = clock_ms
        try:
            wait_s = (clock_ms - self._parts.clock.now_ms()) / 1000 + IDLE_DELAY_S
            await asyncio.wait([result], timeout=max(0, wait_s))
            await self._parts.applier.wait_delivered()
            await self._parts.applier.run_between_batches(self.steps())
            return result.result()
        except BaseException:
            if not result.cancel() and result.exception() is None:
                result.result()[1].release()
            raise
        finally:
            self._result = None
            self.due_ms = math.inf

    def steps(self) -> Steps[None]:
        """Take the snapshot now, unless that has happened. An error goes to the request."""
        self.due_ms = math.inf
        result = self._result
        if result is None or result.done():
            return
        try:
            index, snapshot = self._take()
            yield from freeze(snapshot)
        except Exception as error:
            if not result.done():
                result.set_exception(error)
            return
        if result.done():
            snapshot.release()
        else:
            result.set_result((index, snapshot))
