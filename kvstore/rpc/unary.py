"""Serves the most frequent unary gRPC calls without a task.

``UnaryCall`` runs the coroutine of a handler itself: at once, and again when the future that it
awaits is done. Such a handler must not use its task, as ``asyncio.timeout`` does, and cannot
await anything after it was canceled.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Coroutine, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

import attrs

from kvstore.errors import SERVER_STOPPED, Code, Status
from kvstore.http2.headers import encode_fields, encode_response
from kvstore.http2.unary import FirstMessageHandler, Responder, UnaryHandler
from kvstore.rpc.framing import (
    CONTENT_TYPE,
    DEADLINE_EXCEEDED,
    PREFIX,
    Traffic,
    deadline_s,
    only_message,
    status_headers,
)
from kvstore.rpc.http import client_host
from kvstore.rpc.registry import Metadata, Method
from kvstore.rpc.status import StatusOf, handler_status

HEAD: Final = encode_response(200, (CONTENT_TYPE,))
TRAILERS_OK: Final = encode_fields(((b"grpc-status", b"0"),))
OK: Final = Code.OK
DEADLINE_STEP_S: Final = 0.01
"""Deadlines are rounded up to such steps, which limits how often all calls are checked."""


class CallInfo(NamedTuple):
    """The ``Call`` that all requests of a connection with the same headers share."""

    metadata: Metadata
    certificate_name: str
    client_host: str


class Serialized(list[bytes]):
    """The parts of a serialized response. A handler may return it if its call is a ``CallInfo``."""


class UnaryCalls:
    """The calls of one server; ``limit`` is the size limit of a request."""

    def __init__(self, limit: int, status_of: StatusOf, traffic: Traffic) -> None:
        self.status_of = status_of
        self.traffic = traffic
        self.waiting: dict[UnaryCall, float] = {}
        """Calls with their deadlines. Few reach them, so they are not kept in order."""
        self._limit = limit
        self._timer: asyncio.TimerHandle | None = None
        self._timer_s = math.inf
        self._closed = False

    def handler(self, method: Method, scope: Mapping[str, Any]) -> UnaryHandler:
        """Return the handler for the calls of a method with one scope."""
        name = scope["extensions"].get("certificate_name", "")
        info = CallInfo(dict(scope["headers"]), name, client_host(scope))
        if method.first_message is None:
            return partial(self._start, method, info)
        # The copy has its own counters, so that a failed attempt is not in the metrics.
        attempt = attrs.evolve(method, handler=partial(_answer_first_message, method))
        return FirstMessageHandler(self._start, attempt, info)

    def close(self) -> None:
        """End all calls with SERVER_STOPPED, and refuse new ones."""
        self._closed = True
        for call in tuple(self.waiting):
            call.abort(SERVER_STOPPED)

    def _start(
        self,
        method: Method,
        info: CallInfo,
        responder: Responder,
        body: bytes,
        timeout: bytes | None,
        received_s: float,
    ) -> None:
        stats = method.stats
        stats.started += 1
        self.traffic.received_bytes += len(body)
        if self._closed:
            _refuse(method, responder, SERVER_STOPPED)
            return
        try:
            ends_s = math.inf if timeout is None else deadline_s(timeout, received_s)
            payload = only_message(body, self._limit)
            stats.received += 1
            coroutine: Any = method.handler(method.decode(payload), info)
        except Exception as error:
            _refuse(method, responder, handler_status(error, method.path, self.status_of))
            return
        call = UnaryCall(self, method, responder, coroutine)
        if call.resume():
            responder.on_abort = call.abort
            self.waiting[call] = ends_s
            if ends_s < self._timer_s:
                self._set_timer(ends_s)

    def _set_timer(self, ends_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer_s = ends_s - ends_s % DEADLINE_STEP_S
        delay_s = self._timer_s + DEADLINE_STEP_S - time.monotonic()
        self._timer = asyncio.get_running_loop().call_later(delay_s, self._expire_calls)

    def _expire_calls(self) -> None:
        self._timer, self._timer_s, now_s = None, math.inf, time.monotonic()
        for call in [call for call, ends_s in self.waiting.items() if ends_s <= now_s]:
            call.abort(DEADLINE_EXCEEDED)
        if (next_s := min(self.waiting.values(), default=math.inf)) < math.inf:
            self._set_timer(next_s)


class UnaryCall:
    """One call whose handler has started."""

    __slots__ = ("_awaited", "_calls", "_coroutine", "_method", "_responder")

    def __init__(
        self,
        calls: UnaryCalls,
        method: Method,
        responder: Responder,
        coroutine: Coroutine[Any, None, Any],
    ) -> None:
        self._calls = calls
        self._method = method
        self._responder = responder
        self._coroutine: Coroutine[Any, None, Any] | None = coroutine
        self._awaited: asyncio.Future[Any] | None = None

    def resume(self, _: object = None) -> bool:
        """Run the handler until it waits or ends; return whether it waits."""
        if self._coroutine is None:
            return False
        try:
            self._awaited = awaited = self._coroutine.send(None)
        except StopIteration as done:
            self._succeed(done.value)
        except Exception as error:
            self._fail(error)
        else:
            if awaited is None:  # asyncio.sleep(0)
                asyncio.get_running_loop().call_soon(self.resume)
            else:
                awaited.add_done_callback(self.resume)
            return True
        return False

    def abort(self, status: Status | None = None) -> None:
        """Stop the handler, and respond with ``status`` unless the client has canceled."""
        if self._coroutine is None:
            return
        if self._awaited is not None:
            self._awaited.cancel()
        with suppress(asyncio.CancelledError, Exception):
            self._coroutine.throw(asyncio.CancelledError())
            self._coroutine.close()
        self._end()
        if status is None:
            self._method.stats.finish(Code.CANCELED)
        else:
            _refuse(self._method, self._responder, status)

    def _succeed(self, response: Any) -> None:
        try:
            if type(response) is Serialized:
                body = b"".join([PREFIX.pack(0, sum(map(len, response))), *response])
            else:
                payload = response.SerializeToString()
                body = PREFIX.pack(0, len(payload)) + payload
        except Exception as error:
            self._fail(error)
            return
        self._end()
        stats = self._method.stats
        stats.sent += 1
        stats.finish(OK)
        self._calls.traffic.sent_bytes += len(body)
        self._responder.respond(HEAD, body, TRAILERS_OK)

    def _fail(self, error: Exception) -> None:
        self._end()
        status = handler_status(error, self._method.path, self._calls.status_of)
        _refuse(self._method, self._responder, status)

    def _end(self) -> None:
        self._coroutine = self._awaited = self._responder.on_abort = None
        self._calls.waiting.pop(self, None)


async def _answer_first_message(method: Method, request: Any, call: CallInfo) -> Any:
    assert method.first_message is not None
    response = await method.first_message(request, call)
    stats = method.stats
    stats.started += 1
    stats.received += 1
    stats.sent += 1
    stats.finish(OK)
    return response


def _refuse(method: Method, responder: Responder, status: Status) -> None:
    method.stats.finish(status.code)
    respond_with_status(responder, status)


def respond_with_status(responder: Responder, status: Status) -> None:
    """End a call without a message."""
    responder.respond(encode_response(200, (CONTENT_TYPE, *status_headers(status))), b"", b"")
