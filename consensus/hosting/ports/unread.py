"""Limits the time and the memory of answers that their clients have not read."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Any, Final, cast

from consensus.client.frames import DEAD_HOST_S
from consensus.errors import QueueFull
from consensus.runtime.net import request_limits
from consensus.runtime.net.connections import ClosedTransport, reset, set_tcp_timeout
from consensus.runtime.net.request_limits import request_memory
from consensus.runtime.system.sockets import unacknowledged_bytes

UNREAD_BYTES_MAX: Final = 64 << 20
"""Unread answers in one event loop above which large answers to queries are refused."""
CLOSING_BYTES: Final = 256 << 20
"""Unread answers above which connections are closed. Results of commands cannot be refused."""
PIECE_BYTES: Final = 128 << 10
"""Bytes of one write to a transport. An answer up to this size is never refused."""
CHECK_S: Final = 1.0
"""Seconds between two checks of a client's progress."""


def admit_answer(size: int) -> None:
    """Raise ``QueueFull`` if there is no room for an answer to a query, of ``size`` bytes."""
    if size > PIECE_BYTES and _exceeds(UNREAD_BYTES_MAX):
        raise QueueFull("this member holds too many answers that were not read: try again later")


def _exceeds(limit: int) -> bool:
    """The connection with the most bytes is left out, so that it cannot block all others."""
    memory = request_memory()
    return memory.unread_bytes > limit and memory.unread_bytes - max(memory.unread.values()) > limit


class AnswerBuffer(asyncio.Protocol, asyncio.Transport):
    """Stands between a transport and its protocol, and holds what the transport cannot send yet.

    The transport receives pieces, because one with TLS does not report all bytes that it holds.

    Args:
        protocol: uses this object as its transport.
        waiting: contains this object while its client has to read.
    """

    _transport: asyncio.Transport

    def __init__(self, protocol: asyncio.Protocol, waiting: set[AnswerBuffer]) -> None:
        super().__init__()
        self._protocol = protocol
        self._waiting = waiting
        self._loop = asyncio.get_running_loop()
        self._memory = request_memory()
        self._unsent = bytearray()
        self._is_full = self._is_protocol_paused = self._is_closing = False
        self._timer: asyncio.TimerHandle | None = None
        self._stalled_s = 0.0
        self._system_bytes = -1

    # -- protocol of the transport ---------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._transport.set_write_buffer_limits(high=PIECE_BYTES // 2)
        set_tcp_timeout(transport, DEAD_HOST_S)  # also for an answer that the system holds entirely
        self._protocol.connection_made(self)

    def data_received(self, data: bytes) -> None:
        if not self._is_closing:
            self._protocol.data_received(data)

    def eof_received(self) -> bool:
        """Keep the connection until its answers are sent; TLS does not allow that."""
        if not self._protocol.eof_received():
            self.close()
        return self.get_extra_info("sslcontext") is None

    def connection_lost(self, exc: Exception | None) -> None:
        self._discard()
        self._protocol.connection_lost(exc)
        self._transport = ClosedTransport()

    def pause_writing(self) -> None:
        self._is_full = True
        self._count()
        if not self._is_protocol_paused:
            self._is_protocol_paused = True
            self._protocol.pause_writing()

    def resume_writing(self) -> None:
        self._is_full = False
        self._note_progress()
        self._loop.call_soon(self._send)  # asyncio's transport must not be closed in this call

    # -- transport of the protocol ---------------------------------------------------------------

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self.is_closing():
            return
        if self._is_protocol_paused or len(data) > PIECE_BYTES:
            self._unsent += data
            self._send()
        else:
            self._transport.write(data)

    def close(self) -> None:
        if not self.is_closing():
            self._is_closing = True
            self._send()

    def abort(self) -> None:
        if self in self._waiting:
            reset(self._transport)  # the system discards its part of the answers, too
        self._discard()
        self._transport.abort()

    def is_closing(self) -> bool:
        return self._is_closing or self._transport.is_closing()

    def can_write_eof(self) -> bool:
        return not self._unsent and self._transport.can_write_eof()

    def write_eof(self) -> None:
        self._transport.write_eof()

    def get_write_buffer_size(self) -> int:
        return len(self._unsent) + self._transport.get_write_buffer_size()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._transport.get_extra_info(name, default)

    def pause_reading(self) -> None:
        self._transport.pause_reading()

    def resume_reading(self) -> None:
        self._transport.resume_reading()

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = cast(asyncio.Protocol, protocol)

    # -- limits ----------------------------------------------------------------------------------

    def _send(self) -> None:
        transport, unsent = self._transport, self._unsent
        while unsent and not self._is_full and not transport.is_closing():
            piece = unsent[:PIECE_BYTES]
            del unsent[:PIECE_BYTES]
            transport.write(piece)
        if transport.is_closing():
            return
        self._count()
        if self._is_closing:
            if not unsent and not transport.is_closing():
                transport.close()
        elif self._is_protocol_paused and not self._is_full:
            self._is_protocol_paused = False
            self._protocol.resume_writing()
        while _exceeds(CLOSING_BYTES):
            next(iter(self._memory.unread)).abort()

    def _count(self) -> None:
        size = self.get_write_buffer_size() if self._is_full or self._is_closing else 0
        if not size:
            self._forget()
            return
        memory = self._memory
        memory.unread_bytes += size - memory.unread.get(self, 0)
        memory.unread[self] = size
        if self._timer is None:
            self._waiting.add(self)
            self._timer = self._loop.call_later(CHECK_S, self._check)

    def _forget(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer, self._stalled_s = None, 0.0
            self._waiting.discard(self)
            self._memory.unread_bytes -= self._memory.unread.pop(self)

    def _discard(self) -> None:
        self._is_closing = True
        self._unsent.clear()
        self._forget()

    def _note_progress(self) -> None:
        self._stalled_s = 0.0
        if self in self._memory.unread:
            self._memory.unread[self] = self._memory.unread.pop(self)

    def _check(self) -> None:
        """Checks are counted instead of time, so that a pause of this process closes nothing."""
        self._timer = self._loop.call_later(CHECK_S, self._check)
        self._stalled_s += CHECK_S
        # A socket accepts data only after megabytes were read. Linux also reports smaller steps.
        with contextlib.suppress(AttributeError, OSError, ValueError):
            descriptor, previous = self.get_extra_info("socket").fileno(), self._system_bytes
            self._system_bytes = unacknowledged_bytes(descriptor)
            if self._system_bytes != previous:
                self._note_progress()
        if self._stalled_s >= request_limits.STALLED_S or (
            self._stalled_s >= request_limits.PRECEDENCE_S and _exceeds(UNREAD_BYTES_MAX)
        ):
            self.abort()
