"""One HTTP/2 stream: the request and response of an ASGI application.

Request bodies wait here until the application receives them; the stream's flow control window
limits their size. Response bodies are sent at once if the windows of the peer allow it, and in
parts otherwise. One task may receive while another one sends.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from typing import Any, Final

import attrs

from kvstore.http2.frames import END_STREAM, ErrorCode, Http2StreamError, window_update
from kvstore.http2.headers import Request, encode_fields, encode_response, malformed
from kvstore.http2.writer import FrameWriter
from kvstore.wakeups import Waiter

Message = dict[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
App = Callable[[dict[str, Any], Receive, Send], Awaitable[None]]

STREAM_WINDOW: Final = 1024 * 1024
"""Flow control window of requests: bytes of one body that the application has not received yet."""
NO_ERROR: Final = ErrorCode.NO_ERROR
DISCONNECT: Final[Message] = {"type": "http.disconnect"}


@attrs.define(slots=True, eq=False)
class Stream:
    """A request in progress.

    Args:
        close: closes the stream when its response is complete or must be canceled.
        send_window: the peer's flow control window for this stream, in bytes.
        missing_bytes: the request's content-length, if it has one.
        timeout: its ``grpc-timeout``.
        received_s: when its headers arrived (``time.monotonic``); the timeout starts then.
    """

    _writer: FrameWriter
    close: Callable[[Stream, ErrorCode], None]
    id: int
    request: Request
    send_window: int
    _missing_bytes: int | None
    timeout: bytes | None
    received_s: float
    on_abort: Callable[[], object] | None = None
    receive_window: int = STREAM_WINDOW
    remote_open: bool = True
    local_open: bool = True
    aborted: bool = False
    """Whether either side has reset the stream, or the connection is lost."""
    body: list[bytes] = attrs.field(factory=list)
    """Parts of the request's body that the application has not received."""
    trailers: bytes = b""
    """After ``answer_first_message``, what ends the response if no message follows."""
    _body_consumed: bool = False
    _reader: Waiter | None = None
    _uncredited: int = 0
    _response_head: bytes | None = None
    _has_trailers: bool = False
    _body_lock: asyncio.Lock | None = None
    _window_waiter: asyncio.Future[None] | None = None
    _body_truncated: bool = False

    def abort(self) -> None:
        """Let ``receive`` and ``send`` report that the client has disconnected."""
        self.aborted = True
        self._wake_reader()
        self.wake_sender()
        on_abort, self.on_abort = self.on_abort, None
        if on_abort is not None:
            on_abort()

    # -- request ---------------------------------------------------------------------------------

    def receive_data(self, data: bytes, size: int, end_stream: bool) -> None:
        """Add the payload of a DATA frame to the body.

        Args:
            size: bytes that the frame takes from the flow control window, padding included.
        """
        if not self.remote_open:
            raise Http2StreamError(ErrorCode.STREAM_CLOSED, "DATA on a half-closed stream")
        self.receive_window -= size
        if self.receive_window < 0:
            raise Http2StreamError(ErrorCode.FLOW_CONTROL_ERROR, "DATA exceeds the stream's window")
        self._uncredited += size
        if self._missing_bytes is not None:
            self._missing_bytes -= len(data)
            if self._missing_bytes < 0:
                raise malformed("the body is longer than its content-length")
        if data:
            self.body.append(data)
        if end_stream:
            self.end_request()
        self._wake_reader()

    def end_request(self) -> None:
        """Note that the peer has half-closed the stream."""
        self.remote_open = False
        if self._missing_bytes:
            raise malformed("the body is shorter than its content-length")
        self._wake_reader()

    def _wake_reader(self) -> None:
        if self._reader is not None:
            self._reader.wake()

    async def receive(self) -> Message:
        """Return the next part of the request's body, or ``http.disconnect`` (ASGI)."""
        while True:
            if self.aborted or not self.local_open:
                return DISCONNECT
            body = self.body
            if body or not (self.remote_open or self._body_consumed):
                data = body[0] if len(body) == 1 else b"".join(body)
                body.clear()
                if not self.remote_open:
                    self._body_consumed = True
                elif self._uncredited * 2 >= STREAM_WINDOW:
                    self._writer.write(window_update(self.id, self._uncredited))
                    self.receive_window += self._uncredited
                    self._uncredited = 0
                return {"type": "http.request", "body": data, "more_body": self.remote_open}
            self._reader = Waiter(loop=self._writer.loop)
            try:
                await self._reader
            finally:
                self._reader = None

    # -- response --------------------------------------------------------------------------------

    def respond(self, head: bytes, body: bytes, trailers: bytes) -> None:
        """Send the whole response; see ``kvstore.http2.unary.Responder``."""
        writer = self._writer
        if not trailers:
            writer.write_headers(self.id, head, end_stream=True)
        elif len(body) > self.send_window or not writer.try_response(self.id, head, body, trailers):
            writer.write_headers(self.id, head, end_stream=False)
            self.on_abort = asyncio.create_task(self._respond_in_parts(body, trailers)).cancel
            return
        self.local_open = False
        self.close(self, NO_ERROR)

    def answer_first_message(self, head: bytes, body: bytes, trailers: bytes) -> None:
        """Begin the response and consume the first part of the request, if the windows allow it."""
        if len(body) <= self.send_window and self._writer.can_send(len(body)):
            self._writer.write_headers(self.id, head, end_stream=False)
            self._writer.write_data(self.id, body, 0)
            self.send_window -= len(body)
            self.trailers = trailers
            del self.body[0]

    async def _respond_in_parts(self, body: bytes, trailers: bytes) -> None:
        with contextlib.suppress(ConnectionResetError):
            await self._send_in_parts(body, end_stream=False)
            self._writer.write_headers(self.id, trailers, end_stream=True)
            self._finish()

    async def send(self, message: Message) -> None:
        """Send the next part of the response (ASGI); waits for the peer's flow control windows."""
        if self.aborted:
            raise ConnectionResetError("the client has disconnected")
        if self._body_truncated:
            self.close(self, ErrorCode.CANCEL)
            return
        kind = message["type"]
        if kind == "http.response.body":
            await self._send_body(message.get("body", b""), message.get("more_body", False))
        elif kind == "http.response.start":
            self._start_response(message)
        elif kind == "http.response.trailers":
            if self._body_lock is not None and self._body_lock.locked():
                async with self._body_lock:
                    self._send_trailers(message)
            else:
                self._send_trailers(message)
        else:
            raise ValueError(f"unsupported ASGI message {kind}")

    def _start_response(self, message: Message) -> None:
        block = encode_response(message["status"], tuple(message.get("headers", ())))
        self._has_trailers = message.get("trailers", False)
        if self.trailers:  # The response has begun already, so an early status becomes trailers.
            if not self._has_trailers:
                self._response_head = encode_fields(tuple(message.get("headers", ())))
        elif self._has_trailers:
            self._writer.write_headers(self.id, block, end_stream=False)
        else:
            # Without a body the header frame ends the stream, so the first body message sends it.
            self._response_head = block

    def _send_trailers(self, message: Message) -> None:
        block = encode_fields(tuple(message["headers"]))
        self._writer.write_headers(self.id, block, end_stream=True)
        self._finish()

    async def _send_body(self, body: bytes, more: bool) -> None:
        end_stream = not more and not self._has_trailers
        writer = self._writer
        if self.request.method == "HEAD":
            body = b""
        if self._response_head is not None:
            head, self._response_head = self._response_head, None
            headers_only = end_stream and not body
            writer.write_headers(self.id, head, end_stream=headers_only)
            if headers_only:
                self._finish()
                return
        if body or end_stream:
            size = len(body)
            if (
                size <= self.send_window
                and writer.can_send(size)
                and (self._body_lock is None or not self._body_lock.locked())
            ):
                self.send_window -= size
                writer.write_data(self.id, body, END_STREAM if end_stream else 0)
            else:
                await self._send_in_parts(body, end_stream)
            if end_stream:
                self._finish()

    async def _send_in_parts(self, body: bytes, end_stream: bool) -> None:
        """Send a body in as many DATA frames as the flow control windows require."""
        if self._body_lock is None:
            self._body_lock = asyncio.Lock()
        writer, rest, started = self._writer, memoryview(body), False
        writer.pings.need_window()
        async with self._body_lock:
            try:
                while True:
                    await self._wait_for_window(len(rest))
                    size = min(len(rest), self.send_window, writer.send_quota())
                    part, rest = rest[:size], rest[size:]
                    self.send_window -= size
                    flags = END_STREAM if end_stream and not rest else 0
                    writer.write_data(self.id, part, flags)
                    started = True
                    if not rest:
                        return
            except asyncio.CancelledError:
                self._body_truncated = started
                raise
            finally:
                writer.wake_next_writer()

    async def _wait_for_window(self, size: int) -> None:
        """Wait until part of ``size`` bytes may be sent; an empty frame needs no stream window."""
        writer = self._writer
        while not self.aborted:
            if size and self.send_window <= 0:
                self._window_waiter = asyncio.get_running_loop().create_future()
                try:
                    await self._window_waiter
                finally:
                    self._window_waiter = None
            elif writer.send_quota() <= 0:
                await writer.wait_for_quota()
            else:
                return
        raise ConnectionResetError("the client has disconnected")

    def wake_sender(self) -> None:
        """Let ``send`` check the stream's window and state again."""
        waiter = self._window_waiter
        if waiter is not None and not waiter.done():
            waiter.set_result(None)

    def _finish(self) -> None:
        self.local_open = False
        self._wake_reader()
        self.close(self, NO_ERROR)
