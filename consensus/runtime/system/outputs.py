"""Writes to standard streams without blocking, and in the encoding of their reader."""

from __future__ import annotations

import errno
import io
import os
import select
import socket
import stat
from collections.abc import Callable
from functools import partial
from weakref import finalize

from consensus.runtime.system import IS_WINDOWS

Writer = Callable[[bytes], int]
"""Writes without blocking and returns the number of accepted bytes; raises ``OSError``."""


def open_unbuffered(descriptor: int) -> io.FileIO:
    """Return a file that writes to a descriptor, and never closes it.

    A console of Windows gets UTF-8 only through ``open``; ``os.write`` uses its code page. There
    the file has another descriptor, because click bypasses a stream with the number 1 or 2.
    """
    if IS_WINDOWS and os.isatty(descriptor):
        descriptor = os.dup(descriptor)
    return open(descriptor, "wb", buffering=0, closefd=False)


def write_as_on_linux(stream: io.TextIOWrapper) -> None:
    """Let a standard stream keep line ends, and write UTF-8 instead of a code page of Windows."""
    if IS_WINDOWS:
        encoding = stream.encoding if os.environ.get("PYTHONIOENCODING") else "utf-8"
        stream.reconfigure(encoding=encoding, newline="\n")


def descriptor_writer(descriptor: int) -> Writer:
    """Return a writer for an inherited descriptor.

    Its ``O_NONBLOCK`` must not be set: other processes may share it.
    """
    if IS_WINDOWS:  # it cannot tell whether a write would block
        return open_unbuffered(descriptor).write
    mode = os.fstat(descriptor).st_mode
    if stat.S_ISSOCK(mode):
        return partial(_send_to_socket, descriptor)
    if stat.S_ISFIFO(mode) or os.isatty(descriptor):
        flags = os.O_WRONLY | os.O_NONBLOCK | os.O_NOCTTY | os.O_CLOEXEC
        try:
            return owning_writer(os.open(f"/proc/self/fd/{descriptor}", flags))
        except OSError:  # it belongs to another user, or there is no /proc
            return partial(_write_if_ready, descriptor)
    return partial(os.write, descriptor)


def owning_writer(descriptor: int) -> Writer:
    """Return a writer that closes the descriptor when it is released."""
    writer = partial(os.write, descriptor)
    finalize(writer, os.close, descriptor).atexit = False
    return writer


def _send_to_socket(descriptor: int, data: bytes) -> int:
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM, fileno=descriptor)
    try:
        return connection.send(data, socket.MSG_DONTWAIT)
    finally:
        connection.detach()


def _write_if_ready(descriptor: int, data: bytes) -> int:
    """Write up to ``PIPE_BUF`` bytes, for which a pipe that is ready has space."""
    if not wait_writable(descriptor, 0):
        raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))
    return os.write(descriptor, data[: select.PIPE_BUF])


def wait_writable(descriptor: int, timeout_s: float) -> bool:
    """Return whether a descriptor accepts data in time. On Windows, assume that it does."""
    if IS_WINDOWS:
        return True
    poll = select.poll()
    poll.register(descriptor, select.POLLOUT)
    return bool(poll.poll(timeout_s * 1000))
