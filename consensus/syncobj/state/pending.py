"""The calls of one node that have no outcome yet.

One batch is in flight at a time, so calls are applied in the order in which they were made. It is
sent again until it is applied; the state machine ignores duplicates.
"""

from __future__ import annotations

import secrets
import threading
from collections import deque
from collections.abc import Callable
from typing import Any, Final

import attrs

from consensus.runtime.logs import get_logger
from consensus.syncobj.config import FAIL_REASON, Callback
from consensus.syncobj.state.commands import Call, encode_command

log = get_logger(__name__)

BATCH_CALLS_MAX: Final = 2000
BATCH_BYTES_MAX: Final = 1024 * 1024
"""Bytes of arguments in one batch. A longer call is alone in its batch."""


def notify(callback: Callable[..., object] | None, *args: Any) -> None:
    """Call a function of the program, and log its exception."""
    if callback is not None:
        try:
            callback(*args)
        except Exception:
            log.exception("a callback failed")


@attrs.define
class SentCalls:
    """A command in flight, with the term and the time at which it is sent again."""

    number: int
    command: bytes
    callbacks: list[Callback | None]
    sent_in_term: int = 0
    resend_at_s: float = 0.0


class PendingCalls:
    """Holds up to ``size_max`` calls (0: any number). Only ``add`` is for other threads."""

    def __init__(self, size_max: int) -> None:
        self.origin = secrets.randbits(64)
        self.in_flight: SentCalls | None = None
        self._size_max = size_max
        self._queue: deque[tuple[Call, Callback | None]] = deque()
        self._lock = threading.Lock()
        self._number = 0
        self._closed = False

    def add(self, call: Call, callback: Callback | None) -> bool:
        """Queue a call, or report its failure. Return whether the queue was empty before."""
        with self._lock:
            if not self._closed and not 0 < self._size_max <= len(self._queue):
                self._queue.append((call, callback))
                return len(self._queue) == 1
        notify(callback, None, FAIL_REASON.DISCARDED if self._closed else FAIL_REASON.QUEUE_FULL)
        return False

    def current_batch(self) -> SentCalls | None:
        """Return the batch in flight; if there is none, make one of the queued calls."""
        queue = self._queue
        if self.in_flight is None and queue:
            calls: list[Call] = []
            callbacks = []
            size = 0
            while queue and len(calls) < BATCH_CALLS_MAX:
                call, callback = queue[0]
                size += len(call[1])
                if calls and size > BATCH_BYTES_MAX:
                    break
                queue.popleft()
                calls.append(call)
                callbacks.append(callback)
            self._number += 1
            command = encode_command(self.origin, self._number, calls)
            self.in_flight = SentCalls(self._number, command, callbacks)
        return self.in_flight

    def take_callbacks(self, number: int) -> list[Callback | None]:
        """End a batch and return its callbacks; empty if it is not in flight."""
        batch = self.in_flight
        if batch is None or batch.number != number:
            return []
        self.in_flight = None
        return batch.callbacks

    def fail_batch(self, number: int, reason: int, error: Exception | None = None) -> None:
        for callback in self.take_callbacks(number):
            notify(callback, error, reason)

    def fail_all(self, *, sent: int, queued: int) -> None:
        """End all calls with one of two ``FAIL_REASON`` values."""
        self.fail_batch(self._number, sent)
        for _ in range(len(self._queue)):
            notify(self._queue.popleft()[1], None, queued)

    def close(self) -> None:
        """End all calls, and refuse further ones."""
        with self._lock:
            self._closed = True
        self.fail_all(sent=FAIL_REASON.UNKNOWN_OUTCOME, queued=FAIL_REASON.DISCARDED)
