"""Keeps the order of one caller's batches while some of them wait for a retry.

A member may log some batches and reject the later ones. If each then paused for its own time, they
would return in another order, and a new batch could overtake them. So all batches of one kind share
one pause, and continue in the order in which they were created.
"""

from __future__ import annotations

import asyncio
from collections.abc import Hashable


class RetryOrder:
    """The paused batches of one dispatcher, by their kind."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self.paused: dict[Hashable, dict[int, asyncio.Future[None]]] = {}
        """A new batch must call ``wait`` if its kind is here."""
        self._timed: set[Hashable] = set()

    async def wait(self, kind: Hashable, number: int, pause_s: float = 0.0) -> None:
        """Wait until the pause of this kind ends; begin one of ``pause_s`` if there is none."""
        turn = self.paused.setdefault(kind, {})[number] = self._loop.create_future()
        if pause_s and kind not in self._timed:
            self._timed.add(kind)
            self._loop.call_later(pause_s, self._end_pause, kind)
        await turn

    def _end_pause(self, kind: Hashable) -> None:
        self._timed.remove(kind)
        self._resume(kind)

    def _resume(self, kind: Hashable) -> None:
        """Wake the paused batches. They run in the next iteration, so new ones wait until then."""
        if kind in self._timed:
            return
        if turns := self.paused.pop(kind, None):
            self.paused[kind] = {}
            for number in sorted(turns):
                if not turns[number].cancelled():
                    turns[number].set_result(None)
            self._loop.call_soon(self._resume, kind)
