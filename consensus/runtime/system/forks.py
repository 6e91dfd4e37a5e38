"""What ``forksafety`` needs of the system."""

from __future__ import annotations

import contextlib
import mmap
import os
import select
import selectors
import sys
from collections.abc import Callable
from typing import Any, Final

CAN_FORK: Final = hasattr(os, "register_at_fork")
_MADV_WIPEONFORK: Final = 18


def after_fork(function: Callable[[], object]) -> None:
    """Call a function in each child that Python forks."""
    if CAN_FORK:
        os.register_at_fork(after_in_child=function)


def uwsgi_will_fork() -> bool:
    """Return whether uWSGI is loading the application in a process that it forks afterwards."""
    uwsgi: Any = sys.modules.get("uwsgi")  # that server's built-in module, or a program's uwsgi.py
    if not hasattr(uwsgi, "worker_id") or uwsgi.worker_id():
        return False
    master: int = uwsgi.masterpid()
    return master == os.getpid() if master else uwsgi.numproc > 1


def new_fork_mark() -> mmap.mmap | bytes:
    """Return memory that begins with 1 here and with 0 in children. Without Linux it is 0."""
    if sys.platform == "linux":
        with contextlib.suppress(OSError):
            page = mmap.mmap(-1, mmap.PAGESIZE, flags=mmap.MAP_PRIVATE)
            page.madvise(_MADV_WIPEONFORK)
            page[0] = 1
            return page
    return b"\0"


def detach_loop(loop: Any) -> None:
    """Replace the epoll object of an inherited event loop by an empty one."""
    descriptor = -1 if loop.is_closed() else _epoll_of(loop)
    if descriptor >= 0:
        with select.epoll() as empty:
            os.dup2(empty.fileno(), descriptor, inheritable=False)


def _epoll_of(loop: Any) -> int:
    """Return the epoll descriptor of an event loop (asyncio or uvloop); -1 if it has none."""
    if not hasattr(select, "epoll"):
        return -1  # children do not inherit the kqueue of macOS
    if hasattr(loop, "_get_backend_id"):
        return int(loop._get_backend_id())
    selector = getattr(loop, "_selector", None)
    return int(selector.fileno()) if isinstance(selector, selectors.EpollSelector) else -1
