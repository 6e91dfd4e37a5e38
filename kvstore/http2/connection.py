"""One HTTP/2 connection of a client: reads frames, and handles those of stream 0 (RFC 9113).

``blocks`` joins and decodes header blocks, and ``streams`` handles the frames of streams.

Bounds on memory and time:

- Nothing is read from the client while the transport's write buffer or the application's
  ``Backlog`` is full.
- One event loop iteration processes at most ``FRAMES_PER_ITERATION`` frames of a connection. The
  rest waits for the next iteration, so that other connections are served in between.
"""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Callable
from functools import partial
from typing import Any, Final, Protocol, runtime_checkable

from consensus.runtime.logs import get_logger
from kvstore.http2 import frames
from kvstore.http2.asgi import AsgiRunner
from kvstore.http2.blocks import HeaderBlocks
from kvstore.http2.fields import HEADER_LIST_BYTES_MAX
from kvstore.http2.frames import (
    FRAME_BYTES_MIN,
    FRAME_HEADER,
    FRAME_HEADER_BYTES,
    STREAM_MASK,
    ErrorCode,
    Http2ConnectionError,
    Http2StreamError,
    frame_size_error,
    protocol_error,
)
from kvstore.http2.headers import HeaderDecoder, HeadersTooLarge
from kvstore.http2.keepalive import Keepalive
from kvstore.http2.stream import STREAM_WINDOW, App
from kvstore.http2.streams import CONNECTION_WINDOW, Streams
from kvstore.http2.writer import FrameWriter
from kvstore.wakeups import call_and_resume

log = get_logger(__name__)

FRAMES_PER_ITERATION: Final = 256
LINGER_S: Final = 1.0
"""Time between the refusal of too large headers and the end of the connection. Closing at once
would reset it, and the client might never read the response."""
NO_HEADER_TABLE: Final = frames.settings({frames.Setting.HEADER_TABLE_SIZE: 0})
STREAMS_NO_LIMIT: Final = 2**32 - 1
"""etcd's default of ``--max-concurrent-streams``."""


@runtime_checkable
class Backlog(Protocol):
    """An application that queues requests, and slows its clients down while the queue is full."""

    full: bool

    def call_when_drained(self, callback: Callable[[], None]) -> None:
        """Call ``callback`` once, when the queue has room again."""


class Http2Connection(asyncio.Protocol):
    """Serves one client; ``on_closed`` is called after the connection and its tasks have ended."""

    def __init__(
        self,
        app: App,
        max_concurrent_streams: int,
        keepalive_interval_s: float,
        keepalive_timeout_s: float,
        on_closed: Callable[[Http2Connection], None],
        transport: asyncio.Transport,
    ) -> None:
        self._transport = transport
        self._writer = writer = FrameWriter(transport)
        ping = partial(writer.write, frames.frame(frames.PING, 0, 0, bytes(8)))
        self._keepalive = Keepalive(
            keepalive_interval_s, keepalive_timeout_s, ping, self._close_unanswered
        )
        self._backlog = app if isinstance(app, Backlog) else None
        self._runner = AsgiRunner(app, transport)
        self._streams = streams = Streams(writer, self._runner, max_concurrent_streams, self._close)
        decoder = HeaderDecoder(self._runner.find_unary, partial(writer.write, NO_HEADER_TABLE))
        self._blocks = HeaderBlocks(decoder, streams, self._wait_for)
        self._on_closed = on_closed
        self._loop = asyncio.get_running_loop()
        self._lost = False
        self._refused = False
        self._unprocessed = b""
        self._processing_paused = False
        self._preface_received = False
        self._handlers: dict[int, Callable[[int, int, bytes], None]] = {
            frames.DATA: streams.on_data,
            frames.HEADERS: self._blocks.on_headers,
            frames.PRIORITY: streams.on_priority,
            frames.RST_STREAM: streams.on_rst_stream,
            frames.SETTINGS: self._on_settings,
            frames.PUSH_PROMISE: self._on_push_promise,
            frames.PING: self._on_ping,
            frames.GOAWAY: self._on_goaway,
            frames.WINDOW_UPDATE: streams.on_window_update,
            frames.CONTINUATION: self._blocks.on_continuation,
        }

    # -- asyncio.Protocol ------------------------------------------------------------------------

    def connection_made(self, _: asyncio.BaseTransport) -> None:
        """Send our settings and the connection's window."""
        settings = {
            frames.Setting.INITIAL_WINDOW_SIZE: STREAM_WINDOW,
            frames.Setting.MAX_HEADER_LIST_SIZE: HEADER_LIST_BYTES_MAX,
        }
        if self._streams.limit < STREAMS_NO_LIMIT:
            settings[frames.Setting.MAX_CONCURRENT_STREAMS] = self._streams.limit
        self._writer.write(frames.settings(settings))
        self._writer.write(frames.window_update(0, CONNECTION_WINDOW - frames.WINDOW_INITIAL))

    def data_received(self, data: bytes) -> None:
        """Process the frames in ``data``."""
        self._keepalive.data_received = True
        if self._refused:
            return
        self._unprocessed += data
        if self._processing_paused:
            return
        if self._backlog is not None and self._backlog.full:
            self._pause_processing()
            self._backlog.call_when_drained(self._resume_processing)
        else:
            self._process_input()

    def connection_lost(self, _: Exception | None) -> None:
        """Abort every stream."""
        self._lost = True
        self._keepalive.stop()
        self._streams.abort_all()
        self._writer.close()
        self._runner.call_when_idle(partial(self._on_closed, self))

    def pause_writing(self) -> None:
        """Stop reading requests while the client does not read responses."""
        self._writer.pause()
        self._transport.pause_reading()

    def resume_writing(self) -> None:
        """Continue in both directions."""
        self._writer.resume()
        self._resume_reading()

    # -- reading ---------------------------------------------------------------------------------

    def _process_input(self) -> None:
        self._writer.flush_due = True
        try:
            call_and_resume(self._process_batch, self._loop)
        finally:
            self._writer.flush()

    def _process_batch(self) -> None:
        try:
            if self._preface_received or self._read_preface():
                self._streams.begin_batch()
                self._process_frames()
                self._streams.end_batch()
        except Http2ConnectionError as error:
            self._close_on_error(error)

    def _read_preface(self) -> bool:
        """Remove the preface from the input; return False if more bytes are needed."""
        data, size = self._unprocessed, len(frames.PREFACE)
        if not frames.PREFACE.startswith(data[:size]):
            raise protocol_error("invalid preface")
        if len(data) < size + FRAME_HEADER_BYTES:
            return False
        _, _, kind, flags, _ = FRAME_HEADER.unpack_from(data, size)
        if kind != frames.SETTINGS or flags & frames.ACK:
            raise protocol_error("the first frame must be SETTINGS")
        self._unprocessed, self._preface_received = data[size:], True
        return True

    def _process_frames(self) -> None:
        data, handlers, blocks = self._unprocessed, self._handlers, self._blocks
        position, size, unpack = 0, len(data), FRAME_HEADER.unpack_from
        for _ in range(FRAMES_PER_ITERATION):
            start = position + FRAME_HEADER_BYTES
            if start > size or self._processing_paused:
                break
            high, low, kind, flags, stream_id = unpack(data, position)
            length = high * 256 + low
            if length > FRAME_BYTES_MIN:
                raise frame_size_error(f"a frame of {length} bytes (limit: {FRAME_BYTES_MIN})")
            if start + length > size:
                break
            position = start + length
            if blocks.incomplete is not None and kind != frames.CONTINUATION:
                raise protocol_error("a header block was interrupted")
            if kind in handlers:
                try:
                    handlers[kind](flags, stream_id & STREAM_MASK, data[start:position])
                except Http2StreamError as error:
                    self._streams.reset(stream_id & STREAM_MASK, error.code)
        else:
            if not self._processing_paused:
                self._pause_processing()
                self._loop.call_soon(self._resume_processing)
        self._unprocessed = data[position:]

    def _wait_for(self, future: asyncio.Future[Any], finish: Callable[[], None]) -> None:
        """Process no further frames until ``future`` is done and ``finish`` was called."""

        def resume(_: object) -> None:
            future.exception()  # asyncio would log an exception that nobody retrieves.
            if self._lost or self._transport.is_closing():
                return
            try:
                finish()
            except Http2ConnectionError as error:
                self._close_on_error(error)
            else:
                self._resume_processing()

        self._pause_processing()
        future.add_done_callback(resume)

    def _pause_processing(self) -> None:
        self._processing_paused = True
        self._transport.pause_reading()

    def _resume_processing(self) -> None:
        self._processing_paused = False
        if not self._transport.is_closing():
            self._process_input()
            self._resume_reading()

    def _resume_reading(self) -> None:
        if not self._writer.paused and not self._processing_paused:
            self._transport.resume_reading()

    # -- shutdown --------------------------------------------------------------------------------

    def drain(self) -> None:
        """Refuse new streams, and close the connection when the open ones have ended."""
        if not self._lost and not self._streams.draining:
            self._send_goaway(ErrorCode.NO_ERROR, "the server is stopping")
            self._streams.drain()

    def abort(self) -> None:
        """Close the connection at once."""
        if not self._lost:
            self._transport.abort()

    def _close(self) -> None:
        self._writer.flush()
        self._transport.close()

    def _send_goaway(self, code: ErrorCode, reason: str) -> None:
        self._writer.write(frames.goaway(self._streams.last_id, code, reason))

    def _close_on_error(self, error: Http2ConnectionError) -> None:
        log.debug("HTTP/2 connection error", reason=str(error), peer=self._runner.client)
        if not isinstance(error, HeadersTooLarge):
            self._send_goaway(error.code, str(error))
            self._close()
            return
        # The client has a response, and may still be sending: see ``LINGER_S``.
        self._refused = True
        self._send_goaway(ErrorCode.NO_ERROR, str(error))
        self._writer.flush()
        self._transport.resume_reading()
        self._loop.call_later(LINGER_S, self._transport.close)

    def _close_unanswered(self) -> None:
        log.info("closing a connection: no answer to PING", peer=self._runner.client)
        self.abort()

    # -- frames of stream 0 ----------------------------------------------------------------------

    def _on_settings(self, flags: int, stream_id: int, payload: bytes) -> None:
        if stream_id:
            raise protocol_error(f"SETTINGS on stream {stream_id}")
        if (payload and flags & frames.ACK) or len(payload) % 6:
            raise frame_size_error("SETTINGS has a wrong size")
        if flags & frames.ACK:
            return
        for key, value in struct.iter_unpack(">HI", payload):
            self._apply_setting(key, value)
        self._writer.write(frames.frame(frames.SETTINGS, frames.ACK, 0))

    def _apply_setting(self, key: int, value: int) -> None:
        if key == frames.Setting.ENABLE_PUSH and value > 1:
            raise protocol_error("ENABLE_PUSH must be 0 or 1")
        if key == frames.Setting.HEADER_TABLE_SIZE:
            self._writer.limit_header_table(value)
        elif key == frames.Setting.MAX_FRAME_SIZE:
            if not FRAME_BYTES_MIN <= value <= frames.FRAME_BYTES_MAX:
                raise protocol_error("MAX_FRAME_SIZE is out of range")
            self._writer.max_frame_bytes = value
        elif key == frames.Setting.INITIAL_WINDOW_SIZE:
            if value > frames.WINDOW_MAX:
                raise Http2ConnectionError(ErrorCode.FLOW_CONTROL_ERROR, frames.WINDOW_OVERFLOW)
            self._streams.set_initial_window(value)

    def _on_push_promise(self, _: int, __: int, ___: bytes) -> None:
        raise protocol_error("PUSH_PROMISE from a client")

    def _on_ping(self, flags: int, stream_id: int, payload: bytes) -> None:
        if stream_id:
            raise protocol_error(f"PING on stream {stream_id}")
        if len(payload) != 8:
            raise frame_size_error("PING must have 8 bytes")
        if not flags & frames.ACK:
            self._writer.pings.answer(payload)

    def _on_goaway(self, _: int, stream_id: int, __: bytes) -> None:
        """Ignore a valid GOAWAY: the client closes the connection after its last response."""
        if stream_id:
            raise protocol_error(f"GOAWAY on stream {stream_id}")
