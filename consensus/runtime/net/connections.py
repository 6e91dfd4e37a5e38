"""Opens TCP connections and sets their options, for members and clients."""

from __future__ import annotations

import asyncio
import contextlib
import math
import socket
import struct
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Any, Final

from consensus.runtime.system.sockets import set_option

ATTEMPT_DELAY_S: Final = 0.25
"""Time until the next address is tried beside one that has not answered (RFC 8305)."""

ATTEMPTS_PER_ADDRESS: Final = 12
"""Enough for the whole timeout of a peer with TLS, so that the end of a partition is seen soon."""


class ClosedTransport(asyncio.Transport):
    """Replaces the transport of a lost connection.

    A TLS transport keeps a buffer of 256 KiB. Protocols are in reference cycles, so that buffer
    would stay until a full garbage collection, which is rare in a process with a large state.

    The error that ends a connection forms a cycle too: a stream or future stores it, and the frames
    of its traceback refer to that object. The code that handles it therefore drops the traceback.
    """

    def is_closing(self) -> bool:
        return True

    def can_write_eof(self) -> bool:
        return False

    def get_write_buffer_size(self) -> int:
        return 0

    def close(self) -> None:
        pass

    abort = pause_reading = resume_reading = close


async def open_socket(addresses: Sequence[str], port: int, timeout_s: float) -> socket.socket:
    """Return a socket that is connected to the first of some IP addresses that answers.

    A silent address is tried again before TCP's first retransmission, which comes after a second.
    """
    attempts = [partial(_connect_socket, ip, port) for ip in addresses] * ATTEMPTS_PER_ADDRESS
    try:
        async with asyncio.timeout(timeout_s + ATTEMPT_DELAY_S * (len(addresses) - 1)):
            return await first_success(attempts, ATTEMPT_DELAY_S, socket.socket.close)
    except TimeoutError:
        raise TimeoutError(f"it did not answer in {timeout_s:g} s") from None


async def _connect_socket(ip: str, port: int) -> socket.socket:
    family = socket.AF_INET6 if ":" in ip else socket.AF_INET
    connection = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        connection.setblocking(False)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        await asyncio.get_running_loop().sock_connect(connection, (ip, port))
    except BaseException:
        connection.close()
        raise
    return connection


async def first_success[T](
    attempts: Sequence[Callable[[], Coroutine[Any, Any, T]]],
    delay_s: float,
    discard: Callable[[T], None],
) -> T:
    """Return the first result. Each attempt starts after a failure, or ``delay_s`` after the last.

    Args:
        attempts: may contain a function several times. It is not called again once it has failed.
        discard: closes the results of other attempts that succeeded.
    """
    if len(attempts) == 1:
        return await attempts[0]()
    waiting = list(attempts)
    running: dict[asyncio.Task[T], object] = {}
    errors: list[BaseException] = []

    def discard_result(task: asyncio.Task[T]) -> None:
        if not task.cancelled() and task.exception() is None:
            discard(task.result())

    try:
        while waiting or running:
            if waiting:
                attempt = waiting.pop(0)
                running[asyncio.create_task(attempt())] = attempt
            timeout_s = delay_s if waiting else None
            await asyncio.wait(running, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
            for task in [task for task in running if task.done()]:
                ended = running.pop(task)
                if (error := task.exception()) is None:
                    return task.result()
                errors.append(error)
                waiting = [each for each in waiting if each is not ended]
    except asyncio.CancelledError:
        for task in running:
            task.cancel()
        await asyncio.wait(running)
        raise
    finally:
        for task in running:
            if task.cancel():
                task.add_done_callback(discard_result)
            else:
                discard_result(task)
    # "localhost" often has an address that nobody listens on.
    raise min(errors, key=lambda error: isinstance(error, ConnectionRefusedError))


def set_tcp_timeout(transport: asyncio.BaseTransport, timeout_s: float) -> None:
    """Let the system close a connection, also an idle one, whose other host does not answer."""
    probe_s = math.ceil(timeout_s / 4)
    connection = _socket_of(transport)
    set_option(connection, socket.SOL_SOCKET, "SO_KEEPALIVE", 1)
    for name, value in (
        ("TCP_KEEPIDLE", probe_s),
        ("TCP_KEEPINTVL", probe_s),
        ("TCP_KEEPCNT", 3),
        ("TCP_USER_TIMEOUT", int(timeout_s * 1000)),
    ):
        set_option(connection, socket.IPPROTO_TCP, name, value)


def reset(transport: asyncio.WriteTransport) -> None:
    """Close a connection and discard its unsent data, which could arrive minutes later."""
    if not transport.is_closing():
        connection = _socket_of(transport)
        set_option(connection, socket.SOL_SOCKET, "SO_LINGER", struct.pack("ii", 1, 0))
        transport.abort()


def _socket_of(transport: asyncio.BaseTransport) -> object:
    with contextlib.suppress(AttributeError, OSError, ValueError):  # it is closed
        return transport.get_extra_info("socket")
    return None
