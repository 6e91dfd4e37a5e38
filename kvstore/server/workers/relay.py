"""The application of a worker: forwards requests to the main process, and sends its responses."""

from __future__ import annotations

import asyncio
import pickle
from collections.abc import Mapping
from functools import partial
from itertools import count
from typing import Any

from consensus.runtime.concurrency.tasks import cancel_and_wait
from kvstore.http2.stream import Message, Receive, Send
from kvstore.http2.unary import FirstMessageHandler, Responder, UnaryHandler
from kvstore.rpc.framing import is_plain_call
from kvstore.server.workers.channel import (
    SEND_WINDOW_BYTES,
    WorkerChannel,
    WorkerConfig,
    window_bytes,
)


class Relay(WorkerChannel):
    """The worker's end of the channel; an ASGI application, a ``UnaryApp`` and a ``Backlog``."""

    def __init__(self) -> None:
        super().__init__()
        self.config: asyncio.Future[WorkerConfig] = self._loop.create_future()
        self.stopping = asyncio.Event()
        self.heard = True
        """Set whenever the main process sends anything."""
        self._ids = count()
        self._parts: dict[int, list[bytes]] = {}
        self._responders: dict[int, Responder] = {}
        self._responses: dict[int, asyncio.Queue[Message | None]] = {}
        self._wanted: dict[int, asyncio.Semaphore] = {}

    def data_received(self, data: bytes) -> None:
        self.heard = True
        super().data_received(data)

    # -- requests of clients ---------------------------------------------------------------------

    def unary_handler(self, scope: Mapping[str, Any]) -> UnaryHandler | None:
        """See ``kvstore.http2.unary``."""
        streaming = self.config.result().unary_paths.get(scope["path"])
        if streaming is None or not is_plain_call(scope):
            return None
        handler = partial(self._forward_call, pickle.dumps(scope))
        return FirstMessageHandler(handler) if streaming else handler

    def _forward_call(
        self,
        scope: bytes,
        responder: Responder,
        body: bytes,
        timeout: bytes | None,
        received_s: float,
    ) -> None:
        id = next(self._ids)
        self._responders[id] = responder
        responder.on_abort = partial(self._abort_call, id)
        self.post("on_call", id, scope, body, timeout, received_s)

    def _abort_call(self, id: int) -> None:
        del self._responders[id]
        self._parts.pop(id, None)
        self.post("on_abort", id)

    async def __call__(self, scope: dict[str, Any], receive: Receive, send: Send) -> None:
        """Forward one request (an ASGI application)."""
        id = next(self._ids)
        responses = self._responses[id] = asyncio.Queue()
        self._wanted[id] = asyncio.Semaphore(0)
        self.post("on_request", id, scope)
        receiving = self._loop.create_task(self._forward_events(id, receive))
        sent_bytes = 0
        try:
            while (message := await responses.get()) is not None:
                await send(message)
                sent_bytes += window_bytes(message)
                if sent_bytes >= SEND_WINDOW_BYTES // 2:
                    self.post("on_sent", id, sent_bytes)
                    sent_bytes = 0
        except BaseException as error:
            self.post("on_abort", id)
            if not isinstance(error, OSError):  # The client has disconnected.
                raise
        finally:
            del self._responses[id], self._wanted[id]
            self._parts.pop(id, None)
            await cancel_and_wait(receiving)

    async def _forward_events(self, id: int, receive: Receive) -> None:
        """Keep one event of a request ready in the main process."""
        while True:
            self.post("on_event", id, await receive())
            await self._wanted[id].acquire()

    # -- messages of the main process ------------------------------------------------------------

    def on_config(self, config: WorkerConfig) -> None:
        self.config.set_result(config)

    def on_ping(self) -> None:
        self.post("on_pong")

    def on_stop(self) -> None:
        self.stopping.set()

    def on_response(self, id: int, head: bytes, body: bytes, trailers: bytes) -> None:
        responder = self._responders.pop(id, None)
        if responder is not None:
            responder.on_abort = None
            responder.respond(head, body, trailers)

    def on_received(self, id: int) -> None:
        if id in self._wanted:
            self._wanted[id].release()

    def on_send(self, id: int, message: Message | None) -> None:
        """Take the next message of a response; None after the application has ended."""
        if id in self._responses:
            self._responses[id].put_nowait(message)

    def on_part(self, id: int, part: bytes, last: bool) -> None:
        """Take the next part of a large message; see ``outbox``."""
        if id in self._responders or id in self._responses:
            self._parts.setdefault(id, []).append(part)
            if last:
                name, *arguments = pickle.loads(b"".join(self._parts.pop(id)))
                getattr(self, name)(*arguments)
