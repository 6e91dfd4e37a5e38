"""A selector that saves system calls between the callbacks of one operation."""

from __future__ import annotations

import selectors
from time import monotonic
from typing import Final

POLL_INTERVAL_S: Final = 0.0005
"""Longest time for which an event loop with ready callbacks does not check its sockets."""


class BusyLoopSelector(selectors.DefaultSelector):
    """Checks sockets at most every ``POLL_INTERVAL_S`` while the event loop has other work.

    A command passes several iterations of the loop. A system call in each one would release the
    GIL, which a computing thread returns only after the switch interval.
    """

    _next_poll_s = 0.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if timeout == 0 and monotonic() < self._next_poll_s:
            return []
        events = super().select(timeout)
        self._next_poll_s = monotonic() + POLL_INTERVAL_S
        return events
