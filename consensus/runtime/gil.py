"""System calls that cannot block, made without giving up the GIL.

Next to a computing thread, a thread that gives up the GIL gets it back only after the switch
interval, which is 5 ms by default.
"""

from __future__ import annotations

import asyncio
import os
import select
import selectors
import sys
import weakref
from collections.abc import Callable
from functools import partial
from typing import Any, Final

_ONE: Final = (1).to_bytes(8, sys.byteorder)


def _find_write() -> Callable[[Any, bytes, int], int] | None:
    try:
        import ctypes

        write = ctypes.PyDLL(None).write
    except (ImportError, OSError, AttributeError):  # as in a statically linked Python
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
        self._as_parameter_ = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        weakref.finalize(self, os.close, self._as_parameter_).atexit = False


def wake_with_gil(loop: asyncio.AbstractEventLoop) -> Callable[[], object]:
    """Let ``call_soon_threadsafe`` keep the GIL, if ``loop`` is asyncio's own loop on Linux.

    The loop need not read an edge-triggered eventfd, which saves two more calls.

    Returns:
        the function to call when the loop has ended.
    """
    selector = getattr(loop, "_selector", None)
    is_epoll = type(selector) is getattr(selectors, "EpollSelector", False)
    if not (is_epoll and write_with_gil and hasattr(os, "eventfd")):
        return lambda: None
    event, epoll = _EventDescriptor(), vars(selector)["_selector"]
    epoll.register(event._as_parameter_, select.EPOLLIN | select.EPOLLET)
    vars(loop)["_write_to_self"] = partial(write_with_gil, event, _ONE, len(_ONE))
    return partial(vars(loop).pop, "_write_to_self")
