"""Sends the frames of one HTTP/2 connection, within the peer's flow control windows."""

from __future__ import annotations

import asyncio
from collections import deque
from typing import Final

from kvstore.http2 import frames
from kvstore.http2.frames import (
    FRAME_BYTES_MIN,
    WINDOW_INITIAL,
    WINDOW_MAX,
    ErrorCode,
    Http2ConnectionError,
)
from kvstore.http2.pings import PingAnswers

WRITE_BUFFER_MAX: Final = 256 * 1024
"""Bytes in the transport's write buffer above which streams wait."""
BATCH_BYTES_MAX: Final = 256 * 1024
"""Bytes written in one event loop iteration above which streams wait for the next one."""
HEADER_TABLE_BYTES: Final = 4096
"""Initial size of the dynamic table of HPACK (RFC 7541)."""
EMPTY_HEADER_TABLE: Final = b"\x20"
"""Sets the size of our dynamic table, which is never used, to 0. A peer that asks for a smaller
table waits for such an update; 0 satisfies every size, so that one is enough."""


class FrameWriter:
    """Buffers frames and sends those of one event loop iteration together at its end."""

    def __init__(self, transport: asyncio.Transport) -> None:
        transport.set_write_buffer_limits(high=WRITE_BUFFER_MAX)
        self.max_frame_bytes = FRAME_BYTES_MIN
        """SETTINGS_MAX_FRAME_SIZE of the peer."""
        self.paused = False
        """Whether the transport's write buffer is full."""
        self.flush_due = False
        """Whether ``flush`` is scheduled, or the connection will call it."""
        self.pings = PingAnswers(self.write)
        self._transport = transport
        self.loop = asyncio.get_running_loop()
        self._closed = False
        self._frames: list[bytes | memoryview] = []
        self._batch_bytes = 0
        self._window = WINDOW_INITIAL
        self._table_update: bytes | None = None
        self._waiting: deque[asyncio.Future[None]] = deque()

    def write(self, data: bytes | memoryview) -> None:
        """Send frames at the end of this event loop iteration."""
        if self._closed:
            return
        if not self.flush_due:
            self.flush_due = True
            self.loop.call_soon(self.flush)
        self._frames.append(data)
        self._batch_bytes += len(data)

    def write_headers(self, stream_id: int, block: bytes, end_stream: bool) -> None:
        """Send a header block."""
        if self._table_update:
            block, self._table_update = self._table_update + block, b""
        self.write(frames.header_frames(stream_id, block, end_stream, self.max_frame_bytes))

    def write_data(self, stream_id: int, body: bytes | memoryview, flags: int) -> None:
        """Send a body that ``can_send`` or ``send_quota`` allows; its last frame has ``flags``."""
        self._window -= len(body)
        limit = self.max_frame_bytes
        if len(body) > limit:
            header = frames.FRAME_HEADER.pack(limit >> 8, limit & 0xFF, frames.DATA, 0, stream_id)
            body = memoryview(body)
            while len(body) > limit:
                self.write(header)
                self.write(body[:limit])
                body = body[limit:]
        size = len(body)
        self.write(frames.FRAME_HEADER.pack(size >> 8, size & 0xFF, frames.DATA, flags, stream_id))
        self.write(body)

    def try_response(self, stream_id: int, head: bytes, body: bytes, trailers: bytes) -> bool:
        """Send a whole response if ``can_send`` allows its body; return whether it did."""
        size = len(body)
        if not self.can_send(size):
            return False
        if self._table_update or len(head) + size + len(trailers) > FRAME_BYTES_MIN:
            self.write_headers(stream_id, head, end_stream=False)
            self.write_data(stream_id, body, 0)
            self.write_headers(stream_id, trailers, end_stream=True)
        else:
            self._window -= size
            self.write(frames.response_frames(stream_id, head, body, trailers))
        return True

    def flush(self) -> None:
        """Pass the buffered frames to the transport."""
        self.flush_due = False
        batch = self._frames
        if not batch:
            return
        data = b"".join(batch)
        batch.clear()
        self._batch_bytes = 0
        if not self._transport.is_closing():
            self._transport.write(data)
            if self._waiting:
                self.wake_next_writer()

    def can_send(self, size: int) -> bool:
        """Return whether a body of ``size`` bytes may be sent now; waiting ones go first."""
        return (
            size <= self._window
            and size <= BATCH_BYTES_MAX
            and not self.paused
            and self._batch_bytes < BATCH_BYTES_MAX
            and not self._waiting
        )

    def send_quota(self) -> int:
        """Return how many bytes of a body may be sent now."""
        if self.paused or self._batch_bytes >= BATCH_BYTES_MAX:
            return 0
        return min(self._window, BATCH_BYTES_MAX)

    async def wait_for_quota(self) -> None:
        """Wait for ``send_quota`` to grow; streams are woken one by one, in order."""
        waiter = self.loop.create_future()
        self._waiting.append(waiter)
        try:
            await waiter
        except asyncio.CancelledError:
            if waiter.done() and not waiter.cancelled():
                self.wake_next_writer()
            raise

    def wake_next_writer(self) -> None:
        """Wake the stream that has waited longest, if ``send_quota`` allows it to send."""
        while self._waiting and self.send_quota() > 0:
            waiter = self._waiting.popleft()
            if not waiter.done():
                waiter.set_result(None)
                return

    def pause(self) -> None:
        """Send no more DATA: the transport's write buffer is full."""
        self.paused = True

    def resume(self) -> None:
        """Continue after the transport's write buffer was drained."""
        self.paused = False
        self.wake_next_writer()

    def increase_window(self, increment: int) -> None:
        """Apply a WINDOW_UPDATE of the connection."""
        self._window += increment
        if self._window > WINDOW_MAX:
            raise Http2ConnectionError(ErrorCode.FLOW_CONTROL_ERROR, frames.WINDOW_OVERFLOW)
        self.wake_next_writer()

    def limit_header_table(self, size: int) -> None:
        """Apply the peer's SETTINGS_HEADER_TABLE_SIZE."""
        if size < HEADER_TABLE_BYTES and self._table_update is None:
            self._table_update = EMPTY_HEADER_TABLE

    def close(self) -> None:
        """Discard what was not sent and wake all waiting streams: the connection is lost."""
        self._closed = True
        self._frames.clear()
        while self._waiting:
            waiter = self._waiting.popleft()
            if not waiter.done():
                waiter.set_result(None)
