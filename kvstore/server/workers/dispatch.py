"""Runs the requests that one worker forwards in the application of the main process."""

from __future__ import annotations

import asyncio
import pickle
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from consensus.runtime.logs import get_logger
from kvstore.errors import TOO_MANY_REQUESTS
from kvstore.http2.stream import Message
from kvstore.http2.unary import UnaryHandler
from kvstore.rpc.app import RequestRouter
from kvstore.rpc.unary import respond_with_status
from kvstore.server.workers.channel import SEND_WINDOW_BYTES, WorkerChannel, window_bytes
from kvstore.server.workers.outbox import Outbox

log = get_logger(__name__)

CACHED_SCOPE_BYTES_MAX: Final = 4 * 2**20
BACKLOG_BYTES_MAX: Final = 512 * 2**20
"""Responses that a worker has not read, above which its unary calls are refused. Other responses
are limited by their send windows."""


class Dispatcher(WorkerChannel):
    """The main process's end of the channel; calls ``on_ready`` when the worker can serve."""

    def __init__(self, app: RequestRouter, on_ready: Callable[[], None]) -> None:
        super().__init__()
        self.on_ready = on_ready
        self.calls: dict[int, _Call] = {}
        self.failure = ""
        self.outbox = Outbox(self)
        self.unanswered_pings = 0
        self._app = app
        self._requests: dict[int, _Request] = {}
        self._handlers: dict[bytes, UnaryHandler] = {}
        self._scope_bytes = 0

    def connection_lost(self, error: Exception | None) -> None:
        super().connection_lost(error)
        for id in (*self.calls, *self._requests):
            self.on_abort(id)

    def ping(self) -> None:
        """Show the worker that this process runs, and ask it to do the same."""
        self.post("on_ping")
        self.unanswered_pings += 1

    def data_received(self, data: bytes) -> None:
        self.unanswered_pings = 0
        super().data_received(data)

    def on_pong(self) -> None:
        """Do nothing: any data shows that the worker runs."""

    def on_failure(self, reason: str) -> None:
        self.failure = reason
        self._transport.abort()

    def on_call(
        self, id: int, scope: bytes, body: bytes, timeout: bytes | None, received_s: float
    ) -> None:
        """Start a unary call; ``scope`` is pickled."""
        handler = self._handlers.get(scope) or self._add_handler(scope)
        call = self.calls[id] = _Call(self, id)
        if self.outbox.queued_bytes + self.unread_bytes > BACKLOG_BYTES_MAX:
            respond_with_status(call, TOO_MANY_REQUESTS)
        else:
            handler(call, body, timeout, received_s)

    def _add_handler(self, scope: bytes) -> UnaryHandler:
        handler = self._app.unary_handler(pickle.loads(scope))
        assert handler is not None, "the worker forwards only calls that have a handler"
        if self._scope_bytes > CACHED_SCOPE_BYTES_MAX:
            self._handlers, self._scope_bytes = {}, 0
        self._scope_bytes += len(scope)
        self._handlers[scope] = handler
        return handler

    def on_request(self, id: int, scope: dict[str, Any]) -> None:
        request = self._requests[id] = _Request(self, id, self._app, scope)
        request.task.add_done_callback(partial(self._end_request, id))

    def _end_request(self, id: int, task: asyncio.Task[None]) -> None:
        request = self._requests.pop(id)
        self.outbox.post(id, 0, "on_send", id, None)
        if not task.cancelled() and (error := task.exception()) and not request.aborted:
            log.error("request failed", exc_info=error)

    def on_event(self, id: int, event: Message) -> None:
        if id in self._requests:
            self._requests[id].events.put_nowait(event)

    def on_sent(self, id: int, size_bytes: int) -> None:
        if id in self._requests:
            self._requests[id].increase_window(size_bytes)

    def on_abort(self, id: int) -> None:
        self.outbox.discard(id)
        call = self.calls.pop(id, None)
        if call is not None and call.on_abort is not None:
            call.on_abort()
        elif id in self._requests:
            self._requests[id].abort()

    def on_log(self, level: str, fields: dict[str, Any]) -> None:
        event = fields.pop("event")
        getattr(log, level)(event, **fields)


class _Call:
    """The ``Responder`` of a unary call."""

    __slots__ = ("_dispatcher", "_id", "on_abort")

    def __init__(self, dispatcher: Dispatcher, id: int) -> None:
        self._dispatcher = dispatcher
        self._id = id
        self.on_abort: Callable[[], object] | None = None

    def respond(self, head: bytes, body: bytes, trailers: bytes) -> None:
        id = self._id
        del self._dispatcher.calls[id]
        self._dispatcher.outbox.post(id, len(body), "on_response", id, head, body, trailers)


class _Request:
    """The task of an ASGI request, with its ``receive`` and ``send``."""

    def __init__(
        self, channel: Dispatcher, id: int, app: RequestRouter, scope: dict[str, Any]
    ) -> None:
        self.events: asyncio.Queue[Message] = asyncio.Queue()
        self.aborted = False
        self._channel = channel
        self._id = id
        self._disconnect = {"type": f"{scope['type']}.disconnect"}
        self._window = SEND_WINDOW_BYTES
        self._window_changed = asyncio.Event()
        self.task = asyncio.create_task(app(scope, self._receive, self._send))

    def abort(self) -> None:
        if not self.aborted:  # A second cancellation would interrupt the application's cleanup.
            self.aborted = True
            self.task.cancel()
            self.events.put_nowait(self._disconnect)
            self._window_changed.set()

    def increase_window(self, size_bytes: int) -> None:
        self._window += size_bytes
        self._window_changed.set()

    async def _receive(self) -> Message:
        if self.aborted:
            return self._disconnect
        event = await self.events.get()
        self._channel.post("on_received", self._id)
        return event

    async def _send(self, message: Message) -> None:
        size_bytes = window_bytes(message)
        self._channel.outbox.post(self._id, size_bytes, "on_send", self._id, message)
        self._window -= size_bytes
        while self._window < 0 and not self.aborted:
            self._window_changed.clear()
            await self._window_changed.wait()
        if self.aborted:
            raise ConnectionResetError("the client has disconnected")
