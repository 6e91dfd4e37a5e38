"""The rule by which calls are repeated."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import Final

from consensus.errors import OutcomeUnknown, ProposalDropped, ReadFailed

RETRY_S: Final = 0.02
"""Seconds before a call is repeated. They grow with the age of the call, up to ``RETRY_S_MAX``."""
RETRY_S_MAX: Final = 0.25
ATTEMPT_S_MAX: Final = 3600.0


class Retry:
    """The attempts of one call, or of one batch of calls, within ``timeout_s`` seconds."""

    __slots__ = ("_ends_s", "began_s")

    def __init__(self, timeout_s: float) -> None:
        self.began_s = time.monotonic()
        self._ends_s = self.began_s + timeout_s

    @property
    def left_s(self) -> float:
        """The timeout of the next attempt."""
        left_s = min(self._ends_s - time.monotonic(), ATTEMPT_S_MAX)
        return round(left_s * 100) / 100 if left_s > 0.01 else 0.01  # ``round(x, 2)`` is slow

    def allows(self, error: BaseException, *, deduplicated: bool = False) -> bool:
        """Return whether there is time for another attempt, which cannot apply a call twice.

        Args:
            error: how the last attempt ended.
            deduplicated: the group recognizes a repetition of the call.
        """
        harmless = isinstance(error, ProposalDropped | ReadFailed) or (
            deduplicated and isinstance(error, OutcomeUnknown)
        )
        return harmless and time.monotonic() + self.pause_s() < self._ends_s

    async def pause(self) -> None:
        """Wait before the next attempt."""
        await asyncio.sleep(self.pause_s())

    async def run[T](self, attempt: Callable[[float], Awaitable[T]]) -> T:
        """Return the first result of ``attempt``, which takes its timeout in seconds."""
        while True:
            try:
                return await attempt(self.left_s)
            except Exception as error:
                if not self.allows(error):
                    raise
            await self.pause()

    def pause_s(self) -> float:
        """Return the time to wait before the next attempt."""
        return min(max(RETRY_S, (time.monotonic() - self.began_s) / 50), RETRY_S_MAX)
