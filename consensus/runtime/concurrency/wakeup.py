"""Schedules a callback in an event loop, from a thread in which any line may raise an exception.

asyncio's ``call_soon_threadsafe`` is not enough there. It ignores each ``OSError`` while it wakes
the loop, and so loses both the ``TimeoutError`` of a signal handler and the wake-up.
"""

from __future__ import annotations

import asyncio
import contextvars
from collections.abc import Callable
from typing import Any, Final

from consensus.runtime.concurrency.threads import thread_id

STACK_FRAMES: Final = 6
"""More than a wake-up needs, including its calls in C."""


class Wakeup:
    """A callback of ``loop``. Threads that send it before the next ``reset`` share one call."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        callback: Callable[[], object],
        context: contextvars.Context,
    ) -> None:
        self._loop: Any = loop
        self._callback = callback
        self._context = context
        self._handle = asyncio.Handle(callback, (), loop, context)
        self._wake_with_gil: Callable[[], bool] | None = getattr(loop, "wake", None)
        """Of a ``GilKeepingLoop``."""
        self._sender: int | None = None
        """The thread that wakes the loop for all others. That thread never relies on this mark,
        because a signal handler or an exception may have interrupted it after it set the mark."""

    def send(self) -> None:
        """Schedule the callback, unless the loop is closed. After an exception, call it again."""
        thread = thread_id()
        if self._sender not in (None, thread):
            return
        loop = self._loop
        _require_stack(STACK_FRAMES)  # a RecursionError after the mark would also end a repetition
        self._sender = thread
        wakeup_socket = getattr(loop, "_csock", None)
        try:
            if wakeup_socket is None:  # uvloop, or a closed loop
                loop.call_soon_threadsafe(self._callback, context=self._context)
            else:
                loop._ready.append(self._handle)
                if not (self._wake_with_gil and self._wake_with_gil()):
                    wakeup_socket.send(b"\0")
        except OSError as error:
            if error.errno is None:  # otherwise the socket is full of wake-ups, or closed
                raise
        except RuntimeError:
            self._sender = None
            if not loop.is_closed():
                raise

    def reset(self) -> None:
        """Let the next ``send`` wake the loop. The callback calls this before it looks for work."""
        self._sender = None


def _require_stack(frames: int) -> None:
    if frames:
        _require_stack(frames - 1)
