"""The socket pair between the main process and one worker.

A message is a tuple: the name of the receiver's method, and its arguments. The messages of one
event loop iteration are pickled and written together. No other process can reach the sockets.

The write buffer is kept short, so that a probe or a watch event never waits long behind other
messages. While it is ``full``, a worker reads no requests, and the main process holds large
responses back (``outbox``).
"""

from __future__ import annotations

import asyncio
import pickle
import struct
from collections.abc import Callable
from typing import Any, Final, NamedTuple, cast

from consensus.runtime.security.tls import TlsFiles

BATCH_MESSAGES_MAX: Final = 128
"""Messages of one batch. The receiver handles about as many in one event loop iteration."""
WRITE_BUFFER_BYTES: Final = 512 * 1024
"""Bytes that the other process has not read, above which the channel is full."""
PING_INTERVAL_S: Final = 0.5
SEND_WINDOW_BYTES: Final = 256 * 1024
"""Bytes of one response that may wait in a worker before the application waits."""
MESSAGE_OVERHEAD_BYTES: Final = 256

_LENGTH: Final = struct.Struct(">Q")


class WorkerConfig(NamedTuple):
    """What a worker needs to know; ``limits`` are keyword arguments of ``Listeners``."""

    tls: TlsFiles
    unary_paths: dict[str, bool]
    limits: dict[str, Any]


def window_bytes(message: dict[str, Any]) -> int:
    """Return the part of the send window that an ASGI message takes."""
    content = message.get("body") or message.get("bytes") or message.get("text") or b""
    return len(content) + MESSAGE_OVERHEAD_BYTES


class WorkerChannel(asyncio.Protocol):
    """One end of the socket pair. Subclasses have a method for each message that they receive."""

    def __init__(self) -> None:
        self.closed = asyncio.Event()
        self.full = False
        self._on_drained: list[Callable[[], None]] = []
        self._loop = asyncio.get_running_loop()
        self._transport = asyncio.Transport()
        self._unsent: list[tuple[Any, ...]] = []
        self._received = bytearray()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._transport.set_write_buffer_limits(high=WRITE_BUFFER_BYTES)

    def connection_lost(self, _: Exception | None) -> None:
        self.closed.set()

    def pause_writing(self) -> None:
        self.full = True

    def resume_writing(self) -> None:
        self.full = False
        for callback in self._on_drained:
            self._loop.call_soon(callback)
        self._on_drained.clear()

    def call_when_drained(self, callback: Callable[[], None]) -> None:
        """Call ``callback`` once, in a later iteration, after the write buffer had room."""
        if self.full:
            self._on_drained.append(callback)
        else:
            self._loop.call_soon(callback)

    @property
    def unread_bytes(self) -> int:
        """The size of the write buffer."""
        return self._transport.get_write_buffer_size()

    def post(self, *message: Any) -> None:
        """Send a message at the end of this event loop iteration."""
        unsent = self._unsent
        if not unsent:
            self._loop.call_soon(self.flush)
        unsent.append(message)
        if len(unsent) >= BATCH_MESSAGES_MAX:
            self.flush()

    def flush(self) -> None:
        """Send the posted messages now."""
        batch, self._unsent = self._unsent, []
        if batch and not self._transport.is_closing():
            data = pickle.dumps(batch, pickle.HIGHEST_PROTOCOL)
            self._transport.writelines((_LENGTH.pack(len(data)), data))

    def data_received(self, data: bytes) -> None:
        received = self._received
        received += data
        handled = 0
        while len(received) >= _LENGTH.size:
            end = _LENGTH.size + _LENGTH.unpack_from(received)[0]
            if len(received) < end:
                return
            if handled >= BATCH_MESSAGES_MAX:
                self._transport.pause_reading()
                self._loop.call_soon(self._resume)
                return
            batch = pickle.loads(memoryview(received)[_LENGTH.size : end])
            del received[:end]
            handled += len(batch)
            for message in batch:
                getattr(self, message[0])(*message[1:])

    def _resume(self) -> None:
        if not self._transport.is_closing():
            self._transport.resume_reading()
            try:
                self.data_received(b"")
            except BaseException:
                self._transport.abort()  # as asyncio does: the rest of the batch is lost
                raise
