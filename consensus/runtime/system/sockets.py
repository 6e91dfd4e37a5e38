"""Options and states of sockets."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import select
import socket
import sys
from collections.abc import Callable
from typing import Any, Final

from consensus.runtime.system import IS_LINUX, IS_WINDOWS

with contextlib.suppress(ImportError):
    import fcntl
    import termios

_CLOSED_STATES: Final = (b"\x07", b"\x08")
"""Linux's ``TCP_CLOSE`` and ``TCP_CLOSE_WAIT``, as the first byte of ``TCP_INFO``."""


def set_option(connection: Any, level: int, name: str, value: int | bytes) -> None:
    """Set the option ``socket.NAME``. Unix sockets, closed sockets and some systems lack it."""
    with contextlib.suppress(AttributeError, OSError, ValueError):
        connection.setsockopt(level, getattr(socket, name), value)


def can_bind_twice() -> bool:
    """Return whether a server can have the address of another socket that does not listen."""
    return sys.platform == "linux"


def error_text(number: int) -> str:
    """Describe an error of a socket. For those of Windows, ``os.strerror`` says "Unknown error"."""
    if IS_WINDOWS and errno.errorcode.get(number, "").startswith("WSA"):
        return "Address already in use" if number == errno.EADDRINUSE else errno.errorcode[number]
    return os.strerror(number)


def file_descriptor(connection: socket.socket) -> int:
    """Return a descriptor for ``os.write``; -1 on Windows, whose sockets are not files."""
    return -1 if IS_WINDOWS else connection.fileno()


def descriptors_in_use(newest: int) -> int:
    """Return how much of ``descriptor_limit`` is used, given the descriptor of a new socket."""
    if IS_WINDOWS:  # its limit applies to each event loop
        return len(getattr(asyncio.get_running_loop(), "_transports", ()))
    return newest  # the system assigns the lowest free number


def unacknowledged_bytes(descriptor: int) -> int:
    """Return the size of a socket's send queue. Only Linux tells it; other systems give 0."""
    size = bytearray(4)
    if IS_LINUX:
        with contextlib.suppress(OSError):
            fcntl.ioctl(descriptor, termios.TIOCOUTQ, size)
    return int.from_bytes(size, sys.byteorder)


def has_hung_up(connection: socket.socket) -> bool:
    """Return whether the other side has closed a connection, even if its data is still unread.

    Only Linux tells it; other systems give False.
    """
    if IS_LINUX:
        with contextlib.suppress(OSError):  # a Unix socket
            return connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1) in _CLOSED_STATES
    return False


def socket_waiter(find: Callable[[str, str], Any]) -> Callable[[int, bool, float], bool]:
    """Return a function that waits until a socket is readable, or also until it is writable.

    Args:
        find: returns a function of the standard library, given its module and name.
    """
    has_poll = hasattr(select, "poll")
    function = find("select", "poll" if has_poll else "select")

    def with_poll(descriptor: int, writes: bool, timeout_s: float) -> bool:
        poll = function()
        poll.register(descriptor, select.POLLIN | select.POLLOUT if writes else select.POLLIN)
        return bool(poll.poll(timeout_s * 1000))

    def with_select(descriptor: int, writes: bool, timeout_s: float) -> bool:
        # Only on Windows does ``select`` accept a descriptor with any number.
        return any(function([descriptor], [descriptor] if writes else [], [], timeout_s))

    return with_poll if has_poll else with_select
