"""Serves gRPC as an ASGI application, with one task for each call.

A call ends early if its deadline expires, the client disconnects, or the server stops; each of them
cancels its task. An error before the first response is sent as headers that end the stream
("trailers only"), as grpc-go does.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from functools import partial
from typing import Any, Final

from google.protobuf.message import Message

from consensus.runtime.concurrency.deadlines import Deadline, Deadlines
from kvstore.errors import SERVER_STOPPED, Code, Status
from kvstore.http2.unary import UnaryHandler
from kvstore.rpc.framing import (
    ACCEPT_ENCODING,
    CONTENT_TYPE,
    DEADLINE_EXCEEDED,
    NO_MESSAGE,
    PREFIX_BYTES,
    HeaderList,
    MessageReader,
    Traffic,
    check_encoding,
    deadline_s,
    frame,
    internal_error,
    is_plain_call,
    status_headers,
    too_large,
)
from kvstore.rpc.http import Receive, Send, client_host, respond
from kvstore.rpc.registry import Kind, Metadata, Method, Registry
from kvstore.rpc.status import StatusOf, handler_status
from kvstore.rpc.unary import UnaryCalls

OVERHEAD_BYTES: Final = 512 * 1024
"""Size of a gRPC message beyond ``--max-request-bytes`` (etcd's value)."""

CANCELED: Final = Status(Code.CANCELED, "context canceled")

START: Final[dict[str, Any]] = {
    "type": "http.response.start",
    "status": 200,
    "headers": (CONTENT_TYPE,),
    "trailers": True,
}
START_GZIP: Final[dict[str, Any]] = {
    **START,
    "headers": (CONTENT_TYPE, (b"grpc-encoding", b"gzip"), ACCEPT_ENCODING),
}
TRAILERS_OK: Final[dict[str, Any]] = {
    "type": "http.response.trailers",
    "headers": ((b"grpc-status", b"0"),),
}
BODY_END: Final[dict[str, Any]] = {"type": "http.response.body", "body": b"", "more_body": False}


class Disconnected(Exception):
    """The client has disconnected."""


class GrpcCall:
    """A call of any kind; unary handlers use it as their ``Call``."""

    def __init__(self, metadata: Metadata, send: Send, scope: Mapping[str, Any]) -> None:
        self.metadata = metadata
        self.encoding = metadata.get(b"grpc-encoding", b"")
        self.started = False
        """Whether the response headers were sent."""
        self.end_status: Status | None = None
        """Why ``abort`` has canceled the call."""
        self.ends_s = math.inf
        self._scope = scope
        self._send = send
        self._task: asyncio.Task[Any] | None = None
        self._deadline: Deadline | None = None

    @property
    def certificate_name(self) -> str:
        """The common name of the client's verified certificate; empty if there is none."""
        name: str = self._scope["extensions"].get("certificate_name", "")
        return name

    @property
    def client_host(self) -> str:
        """The client's address without its port."""
        return client_host(self._scope)

    def begin(self, deadlines: Deadlines) -> None:
        """Start the deadline for the current task."""
        self._task = asyncio.current_task()
        if self.encoding:
            check_encoding(self.encoding)
        timeout = self.metadata.get(b"grpc-timeout")
        if timeout is not None:
            expire = partial(self.abort, DEADLINE_EXCEEDED)
            now_s = time.monotonic()
            self.ends_s = deadline_s(timeout, self._scope.get("received_s", now_s))
            self._deadline = deadlines.add(self.ends_s - now_s, expire)

    def abort(self, status: Status) -> None:
        """Cancel the call's task, unless it is being canceled already, and report ``status``."""
        if self.end_status is None and self._task is not None and not self._task.cancelling():
            self.end_status = status
            self._task.cancel()

    def stop_deadline(self) -> None:
        """Prevent further cancellation after the handler has ended."""
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None
        self._task = None

    async def finish(self, status: Status | None) -> None:
        """Send the status; None is OK."""
        if status is not None and not self.started:
            headers: HeaderList = [CONTENT_TYPE, *status_headers(status)]
            await self._send({"type": "http.response.start", "status": 200, "headers": headers})
            await self._send(BODY_END)
            return
        if not self.started:
            await self._send(START)
        await self._send(BODY_END)
        trailers = TRAILERS_OK["headers"] if status is None else status_headers(status)
        await self._send({"type": "http.response.trailers", "headers": trailers})


class GrpcStream(GrpcCall):
    """A streaming call."""

    def __init__(
        self,
        method: Method,
        metadata: Metadata,
        receive: Receive,
        send: Send,
        scope: Mapping[str, Any],
        limit: int,
        traffic: Traffic,
    ) -> None:
        super().__init__(metadata, send, scope)
        self._method = method
        self._receive = receive
        self._reader = MessageReader(limit, self.encoding)
        self._traffic = traffic
        self._half_closed = False

    async def __aiter__(self) -> AsyncIterator[Message]:
        """Yield requests until the client half-closes the call."""
        while True:
            while (payload := self._reader.next()) is None:
                if self._half_closed:
                    self._reader.finish()
                    return
                event = await self._receive()
                if event["type"] != "http.request":
                    raise self._disconnected()
                body = event.get("body")
                if body:
                    self._traffic.received_bytes += len(body)
                    self._reader.feed(body)
                self._half_closed = not event.get("more_body", False)
            self._method.stats.received += 1
            yield self._method.decode(payload)

    def _disconnected(self) -> Disconnected:
        """Cancel the handler if another task is reading the requests."""
        if self._task is not None and self._task is not asyncio.current_task():
            self.abort(CANCELED)
        self.end_status = CANCELED
        return Disconnected()

    async def send(self, response: Message | bytes) -> None:
        """Send a response, serialized or not; waits for the client's flow control window."""
        payload = response if isinstance(response, bytes) else response.SerializeToString()
        await self.send_all((payload,))

    async def send_all(self, responses: Sequence[bytes]) -> None:
        """Send several serialized responses at once; waits as ``send`` does."""
        if not self.started:
            await self.start()
        gzip = self.encoding == b"gzip"
        body = b"".join([frame(payload, gzip) for payload in responses])
        self._method.stats.sent += len(responses)
        self._traffic.sent_bytes += len(body)
        await self._send({"type": "http.response.body", "body": body, "more_body": True})

    async def start(self) -> None:
        """Send the response headers."""
        self.started = True
        await self._send(START_GZIP if self.encoding == b"gzip" else START)


class GrpcApp:
    """Serves the methods of a registry as gRPC.

    Args:
        max_request_bytes: size limit of a request, to which ``OVERHEAD_BYTES`` are added.
        status_of: returns the status for an expected error of a handler.
    """

    def __init__(
        self,
        registry: Registry,
        max_request_bytes: int,
        status_of: StatusOf = lambda _: None,
    ) -> None:
        self._registry = registry
        self._methods = registry.methods
        self._limit = max_request_bytes + OVERHEAD_BYTES
        self._status_of = status_of
        self._calls: set[GrpcCall] = set()
        self._deadlines = Deadlines()
        self._closing = False
        self.traffic = Traffic()
        self._unary = UnaryCalls(self._limit, status_of, self.traffic)
        self.unary_paths = {
            path: method.first_message is not None
            for path, method in self._methods.items()
            if method.first_message is not None or not method.needs_task
        }
        """The methods that ``unary_handler`` serves; True if only their first message."""

    @property
    def open_calls(self) -> int:
        """Number of calls in progress."""
        return len(self._calls) + len(self._unary.waiting)

    def unary_handler(self, scope: Mapping[str, Any]) -> UnaryHandler | None:
        """Return a handler that serves calls with this scope without a task, if there is one."""
        if scope["path"] in self.unary_paths and is_plain_call(scope):
            return self._unary.handler(self._methods[scope["path"]], scope)
        return None

    def close(self) -> None:
        """End all calls with SERVER_STOPPED, and refuse new ones."""
        self._closing = True
        self._unary.close()
        for call in tuple(self._calls):
            call.abort(SERVER_STOPPED)

    async def __call__(self, scope: dict[str, Any], receive: Receive, send: Send) -> None:
        """Serve one call (an ASGI application)."""
        metadata: Metadata = dict(scope["headers"])
        if "http.response.trailers" not in scope.get("extensions", {}):
            await respond(send, 400, b"gRPC needs HTTP/2 and the request header `te: trailers`\n")
            return
        if scope["method"] != "POST":
            await respond(send, 405, b"gRPC calls are POST requests\n")
            return
        method = self._methods.get(scope["path"])
        if method is None or self._closing:
            status = SERVER_STOPPED if method else self._registry.unimplemented(scope["path"])
            await GrpcCall(metadata, send, scope).finish(status)
            return
        method.stats.started += 1
        if method.kind is Kind.UNARY:
            await self._serve_unary(method, GrpcCall(metadata, send, scope), receive, send)
        else:
            stream = GrpcStream(method, metadata, receive, send, scope, self._limit, self.traffic)
            await self._serve_stream(method, stream)

    async def _serve_unary(
        self, method: Method, call: GrpcCall, receive: Receive, send: Send
    ) -> None:
        self._calls.add(call)
        try:
            call.begin(self._deadlines)
            payload = await self._receive_message(call, receive)
            method.stats.received += 1
            response = await method.handler(method.decode(payload), call)
            body = response.SerializeToString()
        except BaseException as error:
            call.stop_deadline()
            await self._finish_failed(method, call, error)
            return
        finally:
            self._calls.discard(call)
        call.stop_deadline()
        stats = method.stats
        stats.sent += 1
        stats.finish(Code.OK)
        if call.encoding == b"gzip":
            body = frame(body, gzip=True)
            await send(START_GZIP)
        else:
            body = b"\x00" + len(body).to_bytes(4, "big") + body
            await send(START)
        self.traffic.sent_bytes += len(body)
        await send({"type": "http.response.body", "body": body, "more_body": False})
        await send(TRAILERS_OK)

    async def _receive_message(self, call: GrpcCall, receive: Receive) -> bytes:
        """Return the only message of a unary call."""
        event = await receive()
        body: bytes = event.get("body", b"")
        self.traffic.received_bytes += len(body)
        # Fast path: the first event contains the whole message, uncompressed.
        size = len(body) - PREFIX_BYTES
        if size >= 0 and body[0] == 0 and int.from_bytes(body[1:PREFIX_BYTES], "big") == size:
            if size > self._limit:
                raise too_large(size, self._limit)
            return body[PREFIX_BYTES:]
        reader = MessageReader(self._limit, call.encoding)
        while True:
            if event["type"] != "http.request":
                raise Disconnected
            reader.feed(event.get("body", b""))
            payload = reader.next()
            if payload is not None:
                return payload
            if not event.get("more_body", False):
                reader.finish()
                raise internal_error(NO_MESSAGE)
            event = await receive()
            self.traffic.received_bytes += len(event.get("body", b""))

    async def _serve_stream(self, method: Method, stream: GrpcStream) -> None:
        self._calls.add(stream)
        try:
            stream.begin(self._deadlines)
            if method.kind is Kind.BIDI_STREAM:
                await stream.start()  # Clients wait for the headers before their first request.
            await method.handler(stream)
        except BaseException as error:
            stream.stop_deadline()
            await self._finish_failed(method, stream, error)
            return
        finally:
            self._calls.discard(stream)
        stream.stop_deadline()
        method.stats.finish(Code.OK)
        await stream.finish(None)

    async def _finish_failed(self, method: Method, call: GrpcCall, error: BaseException) -> None:
        """Send the status for an error of the handler."""
        if isinstance(error, Disconnected):
            status = CANCELED
        elif isinstance(error, asyncio.CancelledError):
            if call.end_status is None:  # The HTTP/2 connection has canceled the task.
                method.stats.finish(Code.CANCELED)
                raise error
            status = call.end_status
        elif isinstance(error, Exception):
            status = handler_status(error, method.path, self._status_of)
        else:
            raise error
        method.stats.finish(status.code)
        with contextlib.suppress(OSError):  # The client may have disconnected.
            await call.finish(status)
