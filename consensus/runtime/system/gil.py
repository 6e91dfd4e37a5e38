"""System calls that cannot block, made without giving up the GIL.

Next to a computing thread, a thread that gives up the GIL gets it back only after the switch
interval, which is 5 ms by default. Without this module, three members apply half as many commands
of a caller in such a program; ``python -m benchmarks.library --scenario busy`` measures that.
"""

from __future__ import annotations

import asyncio
import os
import select
import sys
import weakref
from collections.abc import Callable
from contextvars import Context
from typing import Any, Final

_ONE: Final = (1).to_bytes(8, sys.byteorder)


def _find_write() -> Callable[[Any, bytes, int], int] | None:
    try:
        import ctypes

        write = ctypes.PyDLL(None).write
    except ImportError, OSError, AttributeError, TypeError:  # a static Python, or Windows
        return None
    write.argtypes, write.restype = (
        (ctypes.c_int, ctypes.c_char_p, ctypes.c_size_t),
        ctypes.c_ssize_t,
    )
    return write


write_with_gil: Final = _find_write()
"""``write`` of the C library, for descriptors that do not block. It returns -1 for any error."""


class _EventDescriptor:
    """An eventfd that stays open while any thread may still write to it."""

    def __init__(self) -> None:
        self.number = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        weakref.finalize(self, os.close, self.number).atexit = False


class GilKeepingLoop(asyncio.SelectorEventLoop):
    """An event loop that other threads wake without giving up the GIL, on Linux.

    asyncio's own wake-up gives it up three times: for one write and two reads of a socket. An
    edge-triggered eventfd need not be read.
    """

    _event: _EventDescriptor | None = None

    def __init__(self, selector: Any) -> None:
        super().__init__(selector)
        if hasattr(os, "eventfd") and hasattr(select, "epoll"):
            self._event = _EventDescriptor()
            with select.epoll.fromfd(os.dup(selector.fileno())) as epoll:
                epoll.register(self._event.number, select.EPOLLIN | select.EPOLLET)

    def call_soon_threadsafe(  # type: ignore[override]
        self, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> asyncio.Handle:
        if self._event is None or write_with_gil is None or self.get_debug():
            return super().call_soon_threadsafe(callback, *args, context=context)
        # Both methods append to a deque. Only in debug mode does this one check its thread.
        handle = self.call_soon(callback, *args, context=context)
        self.wake()
        return handle

    def wake(self) -> bool:
        """End the wait for events; return False if that needs asyncio's own wake-up."""
        if (event := self._event) is None or write_with_gil is None:
            return False
        write_with_gil(event.number, _ONE, len(_ONE))
        return True

    def close(self) -> None:
        super().close()
        self._event = None
