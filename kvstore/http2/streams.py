"""The streams of one connection: their states and their flow control (RFC 9113, section 5).

The connection's window is renewed when DATA frames arrive, so that a stream whose application does
not read blocks no other stream; the stream's own window bounds its body.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence
from itertools import islice
from typing import Final

from kvstore.http2 import frames
from kvstore.http2.asgi import AsgiRunner
from kvstore.http2.fields import Field
from kvstore.http2.first_message import FirstMessage, is_one_message
from kvstore.http2.frames import (
    END_STREAM,
    STREAM_MASK,
    ErrorCode,
    Http2ConnectionError,
    Http2StreamError,
    frame_size_error,
    protocol_error,
)
from kvstore.http2.headers import HeadersTooLarge, Request, check_trailers, encode_response
from kvstore.http2.stream import STREAM_WINDOW, Stream
from kvstore.http2.unary import FirstMessageHandler, UnaryHandler
from kvstore.http2.writer import FrameWriter

CONNECTION_WINDOW: Final = 16 * 1024 * 1024
"""Flow control window of all requests of one connection, in bytes."""
WINDOW_UPDATE_BYTES: Final = CONNECTION_WINDOW // 4
CLOSED_STREAMS_MAX: Final = 1024
"""Closed streams that are remembered: the peer may have sent frames before it knew."""
UNARY_WAIT_S: Final = 0.05
"""A request whose body takes longer gets a task, in which the application enforces its deadline."""


class Streams:
    """Opens and closes streams, and handles their frames.

    Args:
        limit: the number of streams that may be open.
        on_drained: called after ``drain``, when the last stream has ended.
    """

    def __init__(
        self, writer: FrameWriter, runner: AsgiRunner, limit: int, on_drained: Callable[[], None]
    ) -> None:
        self.limit = limit
        self.last_id = 0
        self.draining = False
        self._writer = writer
        self._runner = runner
        self._on_drained = on_drained
        self._loop = asyncio.get_running_loop()
        self._open: dict[int, Stream] = {}
        self._closed: dict[int, bool] = {}
        """Recently closed streams, each with whether this side has reset it."""
        self._unary: dict[int, UnaryHandler] = {}
        """The handlers of streams that have no task and whose body is incomplete."""
        self._unary_timer: asyncio.TimerHandle | None = None
        self._in_batch = False
        self._received_s = 0.0
        self._uncredited = 0
        self._initial_window = frames.WINDOW_INITIAL
        self._window_change = 0
        """Change of SETTINGS_INITIAL_WINDOW_SIZE that ``end_batch`` will apply."""

    def begin_batch(self) -> None:
        """Prepare for the frames of one event loop iteration."""
        self._in_batch = True
        self._received_s = time.monotonic()

    def end_batch(self) -> None:
        """Do the work that the frames of one iteration share."""
        self._in_batch = False
        if self._window_change:
            self._update_windows()
        if self._unary:
            self._set_timer()
        if (excess := len(self._closed) - CLOSED_STREAMS_MAX) > CLOSED_STREAMS_MAX:
            self._closed = dict(islice(self._closed.items(), excess, None))

    # -- states ----------------------------------------------------------------------------------

    def open(
        self, stream_id: int, request: Request, timeout: bytes | None, end_stream: bool
    ) -> None:
        """Open a stream."""
        if self.draining or len(self._open) >= self.limit:
            raise Http2StreamError(ErrorCode.REFUSED_STREAM, "no new streams are accepted")
        self._open[stream_id] = stream = Stream(
            self._writer,
            self._close,
            stream_id,
            request,
            self._initial_window,
            request.content_length,
            timeout,
            self._received_s,
        )
        if end_stream:
            stream.end_request()
        elif request.unary is not None:
            self._unary[stream_id] = request.unary
            return
        self._runner.start(stream)

    def _after_first_message(self, stream: Stream) -> None:
        if stream.body:
            self._runner.start(stream)
        elif stream.remote_open:
            assert stream.request.unary is not None
            self._unary[stream.id] = stream.request.unary
            self._set_timer()
        else:
            stream.respond(stream.trailers, b"", b"")

    def _set_timer(self) -> None:
        if self._unary_timer is None:
            self._unary_timer = self._loop.call_later(UNARY_WAIT_S, self._start_waiting)

    def _start_waiting(self) -> None:
        self._unary_timer = None
        for stream_id in self._unary:
            self._runner.start(self._open[stream_id])
        self._unary.clear()

    def _close(self, stream: Stream, code: ErrorCode) -> None:
        """Close a stream; RST_STREAM with ``code`` tells the peer if one side was still open."""
        if stream.local_open or stream.remote_open:
            self.reset(stream.id, code)
        else:
            self._remove(stream.id, False)
        if not self._open and not self._in_batch:
            self._writer.flush()  # No other stream can add frames to this batch.

    def reset(self, stream_id: int, code: ErrorCode) -> None:
        """Send RST_STREAM, and abort the stream if it is open."""
        self._writer.write(frames.rst_stream(stream_id, code))
        self._remove(stream_id, reset_here=True)

    def _remove(self, stream_id: int, reset_here: bool) -> None:
        stream = self._open.pop(stream_id, None)
        self._closed[stream_id] = reset_here
        if stream is not None and stream.local_open:
            self._unary.pop(stream_id, None)
            stream.abort()
        if self.draining and not self._open:
            self._loop.call_soon(self._on_drained)

    def drain(self) -> None:
        """Refuse new streams."""
        self.draining = True
        if not self._open:
            self._on_drained()

    def abort_all(self) -> None:
        """Abort every stream: the connection is lost."""
        for stream in tuple(self._open.values()):
            stream.abort()
        self._open.clear()
        self._unary.clear()

    def _was_reset_here(self, stream_id: int, frame_name: str) -> bool:
        """Return whether this side has reset a closed stream, so that late frames are ignored."""
        if stream_id > self.last_id or stream_id % 2 == 0:
            raise protocol_error(f"{frame_name} on stream {stream_id}")
        return self._closed.get(stream_id, False)

    # -- frames ----------------------------------------------------------------------------------

    def on_data(self, flags: int, stream_id: int, payload: bytes) -> None:
        """Handle a DATA frame."""
        self._uncredited += len(payload)
        if self._uncredited >= WINDOW_UPDATE_BYTES:
            self._writer.write(frames.window_update(0, self._uncredited))
            self._uncredited = 0
        body = payload if flags <= END_STREAM else frames.without_padding(flags, payload)
        stream = self._open.get(stream_id)
        if stream is None:
            if not self._was_reset_here(stream_id, "DATA"):
                raise Http2StreamError(ErrorCode.STREAM_CLOSED, "DATA on a closed stream")
            return
        handler = self._unary.pop(stream_id, None)
        streaming = type(handler) is FirstMessageHandler
        if handler is not None and flags & END_STREAM and not streaming and not self._window_change:
            stream.remote_open = False
            if stream.body:
                body, stream.body = b"".join([*stream.body, body]), []
            handler(stream, body, stream.timeout, stream.received_s)
            return
        stream.receive_data(body, len(payload), bool(flags & END_STREAM))
        if handler is None:
            return
        if stream.trailers:
            self._after_first_message(stream)
        elif streaming and is_one_message(body):
            responder = FirstMessage(stream, self._after_first_message)
            handler(responder, body, stream.timeout, stream.received_s)
        elif not streaming and stream.remote_open and stream.receive_window > STREAM_WINDOW // 2:
            self._unary[stream_id] = handler
        else:
            self._runner.start(stream)

    def on_trailers(self, stream_id: int, fields: Sequence[Field], end_stream: bool) -> None:
        """Handle a header block that opens no stream."""
        stream = self._open.get(stream_id)
        if stream is None:
            reset_here = self._closed.get(stream_id)
            if reset_here:
                return
            code = ErrorCode.PROTOCOL_ERROR if reset_here is None else ErrorCode.STREAM_CLOSED
            raise Http2ConnectionError(code, f"HEADERS on the closed stream {stream_id}")
        if not stream.remote_open:
            raise Http2StreamError(ErrorCode.STREAM_CLOSED, "HEADERS on a half-closed stream")
        check_trailers(fields)
        if not end_stream:
            raise Http2StreamError(ErrorCode.PROTOCOL_ERROR, "trailers without END_STREAM")
        stream.end_request()
        if self._unary.pop(stream_id, None):
            self._runner.start(stream)

    def refuse_headers(self, stream_id: int, error: HeadersTooLarge) -> HeadersTooLarge:
        """Respond with 431 if the headers would open a stream; return ``error``."""
        if stream_id > self.last_id:
            self.last_id = stream_id
            body = f"{error}\n".encode()
            headers = ((b"content-type", b"text/plain; charset=utf-8"),)
            window = self._initial_window + self._window_change
            fits = len(body) <= min(window, self._writer.send_quota())
            self._writer.write_headers(
                stream_id, encode_response(431, headers), end_stream=not fits
            )
            if fits:
                self._writer.write_data(stream_id, body, END_STREAM)
        return error

    def on_priority(self, _: int, stream_id: int, payload: bytes) -> None:
        """Handle a PRIORITY frame."""
        if stream_id == 0:
            raise protocol_error("PRIORITY on stream 0")
        if len(payload) != 5:
            raise Http2StreamError(ErrorCode.FRAME_SIZE_ERROR, "PRIORITY must have 5 bytes")
        if int.from_bytes(payload[:4], "big") & STREAM_MASK == stream_id:
            raise Http2StreamError(ErrorCode.PROTOCOL_ERROR, "a stream depends on itself")

    def on_rst_stream(self, _: int, stream_id: int, payload: bytes) -> None:
        """Handle a RST_STREAM frame."""
        if len(payload) != 4:
            raise frame_size_error("RST_STREAM must have 4 bytes")
        stream = self._open.get(stream_id)
        if stream is None:
            if self._was_reset_here(stream_id, "RST_STREAM"):
                # The peer knows now that the stream is closed: further frames are an error.
                self._closed[stream_id] = False
            return
        self._remove(stream_id, reset_here=False)

    def on_window_update(self, _: int, stream_id: int, payload: bytes) -> None:
        """Handle a WINDOW_UPDATE frame."""
        if len(payload) != 4:
            raise frame_size_error("WINDOW_UPDATE must have 4 bytes")
        increment = int.from_bytes(payload, "big") & STREAM_MASK
        if stream_id == 0:
            if increment == 0:
                raise protocol_error("WINDOW_UPDATE of 0 bytes")
            self._writer.increase_window(increment)
            return
        stream = self._open.get(stream_id)
        if stream is None:
            self._was_reset_here(stream_id, "WINDOW_UPDATE")
        if increment == 0:
            raise Http2StreamError(ErrorCode.PROTOCOL_ERROR, "WINDOW_UPDATE of 0 bytes")
        if stream is None:
            return
        stream.send_window += increment
        if stream.send_window + self._window_change > frames.WINDOW_MAX:
            raise Http2StreamError(ErrorCode.FLOW_CONTROL_ERROR, frames.WINDOW_OVERFLOW)
        stream.wake_sender()

    def set_initial_window(self, size: int) -> None:
        """Apply the peer's SETTINGS_INITIAL_WINDOW_SIZE at the end of the batch."""
        self._window_change = size - self._initial_window

    def _update_windows(self) -> None:
        """Apply all changes of SETTINGS_INITIAL_WINDOW_SIZE of this iteration in one pass."""
        change, self._window_change = self._window_change, 0
        self._initial_window += change
        for stream in self._open.values():
            stream.send_window += change
            if stream.send_window > frames.WINDOW_MAX:
                raise Http2ConnectionError(ErrorCode.FLOW_CONTROL_ERROR, frames.WINDOW_OVERFLOW)
            stream.wake_sender()
