"""One HTTP/2 connection of a client: reads frames and serves their streams (RFC 9113).

Each stream has a task, unless it is served as described in ``kvstore.http2.unary``.

Bounds on memory and time:

- The connection's flow control window is renewed when DATA frames arrive, so that a stream whose
  application does not read blocks no other stream; the stream's own window bounds its body.
- While the transport's write buffer is full, nothing is read from the client.
- One event loop iteration processes at most ``FRAMES_PER_ITERATION`` frames of a connection. The
  rest waits for the next iteration, so that other connections are served in between.
"""

from __future__ import annotations

import asyncio
import functools
import os
import ssl
import struct
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from typing import Any, Final

from consensus.runtime.logs import get_logger, without_message
from consensus.runtime.sockets import client_host
from kvstore.http2 import frames
from kvstore.http2.fields import HEADER_LIST_BYTES_MAX, Field
from kvstore.http2.frames import (
    END_HEADERS,
    END_STREAM,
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
from kvstore.http2.headers import (
    TIMEOUT,
    HeaderDecoder,
    HeadersTooLarge,
    Request,
    check_trailers,
    encode_response,
)
from kvstore.http2.keepalive import Keepalive
from kvstore.http2.stream import STREAM_WINDOW, App, Stream
from kvstore.http2.unary import UnaryApp, UnaryHandler
from kvstore.http2.writer import FrameWriter

log = get_logger(__name__)

CONNECTION_WINDOW: Final = 16 * 1024 * 1024
"""Flow control window of all requests of one connection, in bytes."""
FRAMES_PER_ITERATION: Final = 256
CLOSED_STREAMS_MAX: Final = 512
"""Closed streams that are remembered at least: the peer may have sent frames before it knew."""
HEADER_FRAMES_MAX: Final = 80
"""Frames of one header block: enough for one of ``HEADER_LIST_BYTES_MAX``."""
LONG_BLOCK_BYTES: Final = 32 * 1024
"""Longer header blocks are decoded in a thread."""
LINGER_S: Final = 1.0
"""Time between the refusal of too large headers and the end of the connection. Closing at once
would reset it, and the client might never read the response."""
STREAMS_NO_LIMIT: Final = 2**32 - 1
"""etcd's default of ``--max-concurrent-streams``."""
TRAILERS: Final[dict[str, Any]] = {"http.response.trailers": {}}


@functools.cache
def header_executor(_: int) -> ThreadPoolExecutor:
    """Return the thread for long header blocks, one for each process ID (it does not survive a
    fork)."""
    return ThreadPoolExecutor(1, "headers")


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
        self._writer = FrameWriter(transport)
        name = common_name(transport.get_extra_info("ssl_object"))
        self._scope: dict[str, Any] = {
            "type": "http",
            "asgi": {"version": "3.0", "spec_version": "2.4"},
            "http_version": "2",
            "scheme": "https" if transport.get_extra_info("sslcontext") else "http",
            "root_path": "",
            "client": address_pair(transport.get_extra_info("peername")),
            "server": address_pair(transport.get_extra_info("sockname")),
            "extensions": {**TRAILERS, "certificate_name": name} if name else TRAILERS,
        }
        ping = functools.partial(self._writer.write, frames.frame(frames.PING, 0, 0, bytes(8)))
        self._keepalive = Keepalive(
            keepalive_interval_s, keepalive_timeout_s, ping, self._close_unanswered
        )
        self._app = app
        self._unary_app = app if isinstance(app, UnaryApp) else None
        self._streams_max = max_concurrent_streams
        self._on_closed = on_closed
        self._loop = asyncio.get_running_loop()
        self._lost = False
        self._draining = False
        self._refused = False
        self._unprocessed = b""
        self._processing_paused = False
        self._preface_received = False
        self._settings_received = False
        self._decoder = HeaderDecoder(self._find_unary)
        self._header_block: tuple[int, bool, list[bytes]] | None = None
        """Stream, END_STREAM flag and fragments of a header block that is still incomplete."""
        self._streams: dict[int, Stream] = {}
        self._tasks: dict[Stream, asyncio.Task[Any] | None] = {}
        """The tasks of all streams whose application has not ended; None until one starts."""
        self._last_stream_id = 0
        self._closed_streams: dict[int, bool] = {}
        """Recently closed streams, each with whether this side has reset it."""
        self._receive_window = CONNECTION_WINDOW
        self._uncredited = 0
        self._stream_window = frames.WINDOW_INITIAL
        self._window_change = 0
        """Change of SETTINGS_INITIAL_WINDOW_SIZE that is not yet applied to the open streams."""
        self._handlers: tuple[Callable[[int, int, bytes], None], ...] = (
            self._on_data,
            self._on_headers,
            self._on_priority,
            self._on_rst_stream,
            self._on_settings,
            self._on_push_promise,
            self._on_ping,
            self._on_goaway,
            self._on_window_update,
            self._on_continuation,
        )

    # -- asyncio.Protocol ------------------------------------------------------------------------

    def connection_made(self, _: asyncio.BaseTransport) -> None:
        """Send our settings and the connection's window."""
        settings = {
            frames.Setting.INITIAL_WINDOW_SIZE: STREAM_WINDOW,
            frames.Setting.MAX_HEADER_LIST_SIZE: HEADER_LIST_BYTES_MAX,
        }
        if self._streams_max < STREAMS_NO_LIMIT:
            settings[frames.Setting.MAX_CONCURRENT_STREAMS] = self._streams_max
        self._writer.write(frames.settings(settings))
        self._writer.write(frames.window_update(0, CONNECTION_WINDOW - frames.WINDOW_INITIAL))

    def data_received(self, data: bytes) -> None:
        """Process the frames in ``data``."""
        self._keepalive.data_received = True
        if self._refused:
            return
        self._unprocessed = self._unprocessed + data if self._unprocessed else data
        if not self._processing_paused:
            self._process_frames()

    def _process_frames(self) -> None:
        data, frames_left = self._unprocessed, FRAMES_PER_ITERATION
        position, size = 0, len(data)
        self._writer.flush_due = True
        try:
            if not self._preface_received:
                if not data.startswith(frames.PREFACE[:size]):
                    raise protocol_error("invalid preface")
                if size < len(frames.PREFACE):
                    return
                self._preface_received = True
                position = len(frames.PREFACE)
            while (
                size - position >= FRAME_HEADER_BYTES
                and frames_left
                and not self._processing_paused
            ):
                high, low, kind, flags, stream_id = FRAME_HEADER.unpack_from(data, position)
                length = high << 8 | low
                if length > FRAME_BYTES_MIN:
                    raise frame_size_error(f"a frame of {length} bytes (limit: {FRAME_BYTES_MIN})")
                start = position + FRAME_HEADER_BYTES
                end = start + length
                if end > size:
                    break
                self._process_frame(kind, flags, stream_id & STREAM_MASK, data[start:end])
                position = end
                frames_left -= 1
            if self._window_change:
                self._update_stream_windows()
        except Http2ConnectionError as error:
            self._close_on_error(error)
            return
        finally:
            self._writer.flush()
        self._unprocessed = data[position:] if position < size else b""
        if not frames_left and not self._processing_paused:
            self._pause_processing()
            self._loop.call_soon(self._resume_processing)

    def _pause_processing(self) -> None:
        self._processing_paused = True
        self._transport.pause_reading()

    def _resume_processing(self) -> None:
        self._processing_paused = False
        if not self._transport.is_closing():
            self._process_frames()
            self._resume_reading()

    def _resume_reading(self) -> None:
        if not self._writer.paused and not self._processing_paused:
            self._transport.resume_reading()

    def connection_lost(self, _: Exception | None) -> None:
        """Abort every stream."""
        self._lost = True
        self._keepalive.stop()
        for stream in tuple(self._streams.values()):
            self._abort_stream(stream)
        self._streams.clear()
        self._writer.close()
        if not self._tasks:
            self._on_closed(self)

    def pause_writing(self) -> None:
        """Stop reading requests while the client does not read responses."""
        self._writer.pause()
        self._transport.pause_reading()

    def resume_writing(self) -> None:
        """Continue in both directions."""
        self._writer.resume()
        self._resume_reading()

    # -- streams ---------------------------------------------------------------------------------

    def _scope_of(self, request: Request, timeout: bytes | None) -> dict[str, Any]:
        scope = {
            **self._scope,
            "method": request.method,
            "path": request.path,
            "raw_path": request.raw_path,
            "query_string": request.query,
            "headers": request.headers,
        }
        if timeout is not None:
            scope["headers"] = [*request.headers, (TIMEOUT, timeout)]
        if not request.trailers:
            scope["extensions"] = {}
        return scope

    def _find_unary(self, request: Request) -> UnaryHandler | None:
        if self._unary_app is None or request.content_length is not None:
            return None
        return self._unary_app.unary_handler(self._scope_of(request, None))

    def _start_task(self, stream: Stream) -> None:
        stream.unary = None
        self._tasks[stream] = None
        self._loop.create_task(self._serve(stream))

    async def _serve(self, stream: Stream) -> None:
        """Run the application for one request; reset the stream if it does not respond."""
        if not stream.aborted:
            self._tasks[stream] = asyncio.current_task()
            scope = self._scope_of(stream.request, stream.timeout)
            code = ErrorCode.INTERNAL_ERROR
            try:
                await self._app(scope, stream.receive, stream.send)
            except asyncio.CancelledError:
                code = ErrorCode.CANCEL
            except Exception as error:
                if not stream.aborted:
                    log.error("request failed", exc_info=without_message(error))
            if stream.local_open and not stream.aborted:
                self._close_stream(stream, code)
        del self._tasks[stream]
        if self._lost and not self._tasks:
            self._on_closed(self)

    def _close_stream(self, stream: Stream, code: ErrorCode) -> None:
        """Close a stream; RST_STREAM with ``code`` tells the peer if one side was still open."""
        incomplete = stream.local_open or stream.remote_open
        if incomplete:
            self._writer.write(frames.rst_stream(stream.id, code))
        self._remove_stream(stream.id, reset_here=incomplete)
        if stream.local_open:
            self._abort_stream(stream)
        if not self._streams and not self._unprocessed:
            self._writer.flush()  # No other stream can add frames to this batch.

    def _remove_stream(self, stream_id: int, reset_here: bool) -> None:
        self._streams.pop(stream_id, None)
        closed = self._closed_streams
        closed[stream_id] = reset_here
        if len(closed) >= 2 * CLOSED_STREAMS_MAX:
            self._closed_streams = dict(islice(closed.items(), CLOSED_STREAMS_MAX, None))
        if self._draining and not self._streams:
            self._loop.call_soon(self._close)

    def _abort_stream(self, stream: Stream) -> None:
        """Cancel a stream's task, unless it has not started: ``_serve`` would not clean up."""
        stream.abort()
        task = self._tasks.get(stream)
        if task is not None and stream.local_open:
            task.cancel()

    # -- shutdown --------------------------------------------------------------------------------

    def drain(self) -> None:
        """Refuse new streams, and close the connection when the open ones have ended."""
        if self._lost or self._draining:
            return
        self._draining = True
        self._send_goaway(ErrorCode.NO_ERROR, "the server is stopping")
        if not self._streams:
            self._close()

    def abort(self) -> None:
        """Close the connection at once."""
        if not self._lost:
            self._transport.abort()

    def _close(self) -> None:
        self._writer.flush()
        self._transport.close()

    def _send_goaway(self, code: ErrorCode, reason: str) -> None:
        self._writer.write(frames.goaway(self._last_stream_id, code, reason))

    def _close_on_error(self, error: Http2ConnectionError) -> None:
        log.debug("HTTP/2 connection error", reason=str(error), peer=self._scope["client"])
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
        log.info("closing a connection: no answer to PING", peer=self._scope["client"])
        self.abort()

    # -- frames ----------------------------------------------------------------------------------

    def _process_frame(self, kind: int, flags: int, stream_id: int, payload: bytes) -> None:
        if self._header_block is not None and kind != frames.CONTINUATION:
            raise protocol_error("a header block was interrupted")
        if not self._settings_received:
            if kind != frames.SETTINGS or flags & frames.ACK:
                raise protocol_error("the first frame must be SETTINGS")
            self._settings_received = True
        if kind >= len(self._handlers):
            return
        try:
            self._handlers[kind](flags, stream_id, payload)
        except Http2StreamError as error:
            self._reset_on_error(stream_id, error)

    def _reset_on_error(self, stream_id: int, error: Http2StreamError) -> None:
        stream = self._streams.get(stream_id)
        if stream is not None:
            self._close_stream(stream, error.code)
        else:
            self._remove_stream(stream_id, reset_here=True)
            self._writer.write(frames.rst_stream(stream_id, error.code))

    def _was_reset_here(self, stream_id: int, frame_name: str) -> bool:
        """Return whether this side has reset a closed stream, so that late frames are ignored."""
        if stream_id == 0 or stream_id > self._last_stream_id or stream_id % 2 == 0:
            raise protocol_error(f"{frame_name} on stream {stream_id}")
        return self._closed_streams.get(stream_id, False)

    def _on_data(self, flags: int, stream_id: int, payload: bytes) -> None:
        size = len(payload)
        self._receive_window -= size
        if self._receive_window < 0:
            raise Http2ConnectionError(
                ErrorCode.FLOW_CONTROL_ERROR, "DATA exceeds the connection's window"
            )
        self._uncredited += size
        if self._uncredited * 4 >= CONNECTION_WINDOW:
            self._writer.write(frames.window_update(0, self._uncredited))
            self._receive_window += self._uncredited
            self._uncredited = 0
        body = frames.without_padding(flags, payload)
        stream = self._streams.get(stream_id)
        if stream is not None:
            if (handler := stream.unary) is not None:
                if flags & END_STREAM and not self._window_change:
                    stream.unary, stream.remote_open = None, False
                    handler(stream, body, stream.timeout)
                    return
                self._start_task(stream)
            stream.receive_data(body, size, bool(flags & END_STREAM))
        elif not self._was_reset_here(stream_id, "DATA"):
            raise Http2StreamError(ErrorCode.STREAM_CLOSED, "DATA on a closed stream")

    def _on_headers(self, flags: int, stream_id: int, payload: bytes) -> None:
        if stream_id % 2 == 0:
            raise protocol_error(f"HEADERS on stream {stream_id}")
        block = frames.without_padding(flags, payload)
        dependency = 0
        if flags & frames.PRIORITY_FLAG:
            if len(block) < 5:
                raise frame_size_error("HEADERS without its priority fields")
            dependency = int.from_bytes(block[:4], "big") & STREAM_MASK
            block = block[5:]
        end_stream = bool(flags & END_STREAM)
        if flags & END_HEADERS:
            self._on_header_block(stream_id, end_stream, block)
        else:
            self._header_block = (stream_id, end_stream, [block])
        if dependency == stream_id:
            raise Http2StreamError(ErrorCode.PROTOCOL_ERROR, "a stream depends on itself")

    def _on_continuation(self, flags: int, stream_id: int, payload: bytes) -> None:
        if self._header_block is None or self._header_block[0] != stream_id:
            raise protocol_error("CONTINUATION without HEADERS")
        _, end_stream, parts = self._header_block
        parts.append(payload)
        if len(parts) > HEADER_FRAMES_MAX or sum(map(len, parts)) > HEADER_LIST_BYTES_MAX:
            raise self._refuse_headers(stream_id, HeadersTooLarge())
        if not flags & END_HEADERS:
            return
        self._header_block = None
        block = b"".join(parts)
        if len(block) <= LONG_BLOCK_BYTES:
            self._on_header_block(stream_id, end_stream, block)
            return
        self._pause_processing()
        self._loop.run_in_executor(
            header_executor(os.getpid()), self._decoder.decode, block
        ).add_done_callback(functools.partial(self._on_long_block, stream_id, end_stream))

    def _on_long_block(
        self, stream_id: int, end_stream: bool, decoding: asyncio.Future[Sequence[Field]]
    ) -> None:
        """Continue after a thread has decoded a header block."""
        if self._lost or self._transport.is_closing():
            decoding.exception()  # asyncio would log an exception that nobody retrieves.
            return
        try:
            self._on_fields(stream_id, end_stream, decoding.result())
        except Http2StreamError as error:
            self._reset_on_error(stream_id, error)
        except HeadersTooLarge as error:
            self._close_on_error(self._refuse_headers(stream_id, error))
            return
        except Http2ConnectionError as error:
            self._close_on_error(error)
            return
        self._resume_processing()

    def _on_header_block(self, stream_id: int, end_stream: bool, block: bytes) -> None:
        try:
            fields = self._decoder.decode(block)
        except HeadersTooLarge as error:
            raise self._refuse_headers(stream_id, error) from None
        self._on_fields(stream_id, end_stream, fields)

    def _on_fields(self, stream_id: int, end_stream: bool, fields: Sequence[Field]) -> None:
        """Open a stream, or end the request of an open one with its trailers."""
        stream = self._streams.get(stream_id)
        if stream is not None:
            if not stream.remote_open:
                raise Http2StreamError(ErrorCode.STREAM_CLOSED, "HEADERS on a half-closed stream")
            check_trailers(fields)
            if not end_stream:
                raise Http2StreamError(ErrorCode.PROTOCOL_ERROR, "trailers without END_STREAM")
            stream.end_request()
            if stream.unary is not None:
                self._start_task(stream)
            return
        if stream_id <= self._last_stream_id:
            reset_here = self._closed_streams.get(stream_id)
            if reset_here:
                return
            code = ErrorCode.PROTOCOL_ERROR if reset_here is None else ErrorCode.STREAM_CLOSED
            raise Http2ConnectionError(code, f"HEADERS on the closed stream {stream_id}")
        self._last_stream_id = stream_id
        request, timeout = self._decoder.request(fields)
        if self._draining or len(self._streams) >= self._streams_max:
            raise Http2StreamError(ErrorCode.REFUSED_STREAM, "no new streams are accepted")
        # ``_update_stream_windows`` will add the change to this stream, too.
        window = self._stream_window - self._window_change
        stream = Stream(
            self._writer,
            self._close_stream,
            stream_id,
            request,
            window,
            request.content_length,
            timeout,
            request.unary,
        )
        if end_stream:
            stream.end_request()
        self._streams[stream_id] = stream
        if end_stream or stream.unary is None:
            self._start_task(stream)

    def _refuse_headers(self, stream_id: int, error: HeadersTooLarge) -> HeadersTooLarge:
        """Respond with 431 if the headers would open a stream; return ``error``."""
        if stream_id > self._last_stream_id:
            self._last_stream_id = stream_id
            body = f"{error}\n".encode()
            headers = ((b"content-type", b"text/plain; charset=utf-8"),)
            fits = len(body) <= min(self._stream_window, self._writer.send_quota())
            self._writer.write_headers(
                stream_id, encode_response(431, headers), end_stream=not fits
            )
            if fits:
                self._writer.write_data(stream_id, body, END_STREAM)
        return error

    def _on_priority(self, _: int, stream_id: int, payload: bytes) -> None:
        if stream_id == 0:
            raise protocol_error("PRIORITY on stream 0")
        if len(payload) != 5:
            raise Http2StreamError(ErrorCode.FRAME_SIZE_ERROR, "PRIORITY must have 5 bytes")
        if int.from_bytes(payload[:4], "big") & STREAM_MASK == stream_id:
            raise Http2StreamError(ErrorCode.PROTOCOL_ERROR, "a stream depends on itself")

    def _on_rst_stream(self, _: int, stream_id: int, payload: bytes) -> None:
        if len(payload) != 4:
            raise frame_size_error("RST_STREAM must have 4 bytes")
        stream = self._streams.get(stream_id)
        if stream is None:
            if self._was_reset_here(stream_id, "RST_STREAM"):
                # The peer knows now that the stream is closed: further frames are an error.
                self._closed_streams[stream_id] = False
            return
        self._remove_stream(stream_id, reset_here=False)
        self._abort_stream(stream)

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
            self._window_change += value - self._stream_window
            self._stream_window = value

    def _update_stream_windows(self) -> None:
        """Apply all changes of SETTINGS_INITIAL_WINDOW_SIZE of this iteration in one pass."""
        change, self._window_change = self._window_change, 0
        for stream in self._streams.values():
            stream.send_window += change
            if stream.send_window > frames.WINDOW_MAX:
                raise Http2ConnectionError(ErrorCode.FLOW_CONTROL_ERROR, frames.WINDOW_OVERFLOW)
            stream.wake_sender()

    def _on_push_promise(self, _: int, __: int, ___: bytes) -> None:
        raise protocol_error("PUSH_PROMISE from a client")

    def _on_ping(self, flags: int, stream_id: int, payload: bytes) -> None:
        if stream_id:
            raise protocol_error(f"PING on stream {stream_id}")
        if len(payload) != 8:
            raise frame_size_error("PING must have 8 bytes")
        if not flags & frames.ACK:
            self._writer.write(frames.frame(frames.PING, frames.ACK, 0, payload))

    def _on_goaway(self, _: int, stream_id: int, __: bytes) -> None:
        """Ignore a valid GOAWAY: the client closes the connection after its last response."""
        if stream_id:
            raise protocol_error(f"GOAWAY on stream {stream_id}")

    def _on_window_update(self, _: int, stream_id: int, payload: bytes) -> None:
        if len(payload) != 4:
            raise frame_size_error("WINDOW_UPDATE must have 4 bytes")
        increment = int.from_bytes(payload, "big") & STREAM_MASK
        if stream_id == 0:
            if increment == 0:
                raise protocol_error("WINDOW_UPDATE of 0 bytes")
            self._writer.increase_window(increment)
            return
        stream = self._streams.get(stream_id)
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


def common_name(session: ssl.SSLObject | None) -> str:
    """Return the common name in the client's verified certificate; the last of several, as Go."""
    certificate = None if session is None else session.getpeercert()
    subject: Any = certificate.get("subject", ()) if certificate else ()
    names = [value for part in subject for kind, value in part if kind == "commonName"]
    return names[-1] if names else ""


def address_pair(name: Any) -> tuple[str, int | None] | None:
    """Return a socket's address in ASGI's form; a unix socket's is its path."""
    if isinstance(name, tuple):
        return client_host(name[0]), name[1]
    return (name, None) if isinstance(name, str) and name else None
