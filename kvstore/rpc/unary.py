"""Serves the most frequent unary gRPC calls without a task.

``UnaryCall`` runs the coroutine of a handler itself: at once, and again when the future that it
awaits is done. Such a handler must not use its task, as ``asyncio.timeout`` does, and cannot
await anything after it was canceled. If the method's shortcut takes a request, no handler runs
(``kvstore.rpc.batches``).
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

import attrs

from kvstore.errors import SERVER_STOPPED, Code, Status
from kvstore.http2.headers import encode_fields, encode_response
from kvstore.http2.unary import FirstMessageHandler, Responder, UnaryHandler
from kvstore.rpc.batches import Outcome, Shortcut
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
from kvstore.rpc.registry import Handler, Metadata, Method, MethodStats
from kvstore.rpc.status import StatusOf, handler_status

HEAD: Final = encode_response(200, (CONTENT_TYPE,))
TRAILERS_OK: Final = encode_fields(((b"grpc-status", b"0"),))
OK: Final = Code.OK
DEADLINE_STEP_S: Final = 0.01
"""Deadlines are rounded up to such steps, which limits how often all calls are checked."""


class CallInfo(NamedTuple):
    """The ``Call`` that all requests of a connection with the same headers share.

    A handler gets a copy if its call has a deadline.
    """

    metadata: Metadata
    certificate_name: str
    client_host: str
    ends_s: float = math.inf


class Serialized(list[bytes]):
    """The parts of a serialized response. A handler may return it if its call is a ``CallInfo``."""


@attrs.frozen(slots=True)
class _Route:
    """What serves the calls with one scope."""

    method: Method
    handler: Handler
    shortcut: Shortcut | None
    stats: MethodStats
    info: CallInfo


class _AttemptStats(MethodStats):
    """Counts a first message in ``of_stream`` if it succeeds; otherwise the stream counts it."""

    of_stream: MethodStats

    def finish(self, code: Code) -> None:
        if code is OK:
            stats = self.of_stream
            stats.started += 1
            stats.received += 1
            stats.sent += 1
            stats.finish(OK)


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
            route = _Route(method, method.handler, method.shortcut, method.stats, info)
            return partial(self._start, route)
        stats = _AttemptStats()
        stats.of_stream = method.stats
        route = _Route(method, method.first_message, method.shortcut, stats, info)
        return FirstMessageHandler(self._start, route)

    def close(self) -> None:
        """End all calls with SERVER_STOPPED, and refuse new ones."""
        self._closed = True
        for call in tuple(self.waiting):
            call.abort(SERVER_STOPPED)

    def _start(
        self,
        route: _Route,
        responder: Responder,
        body: bytes,
        timeout: bytes | None,
        received_s: float,
    ) -> None:
        stats = route.stats
        stats.started += 1
        self.traffic.received_bytes += len(body)
        if self._closed:
            _refuse(stats, responder, SERVER_STOPPED)
            return
        try:
            ends_s = math.inf if timeout is None else deadline_s(timeout, received_s)
            payload = only_message(body, self._limit)
        except Exception as error:
            _refuse(stats, responder, handler_status(error, route.method.path, self.status_of))
            return
        stats.received += 1
        call = UnaryCall(self, route, responder, payload, ends_s)
        if (route.shortcut is not None and route.shortcut(payload, call)) or call.run_handler():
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
    """One call with its encoded request."""

    __slots__ = (
        "_awaited",
        "_calls",
        "_coroutine",
        "_payload",
        "_responder",
        "_route",
        "ends_s",
        "on_abort",
    )

    def __init__(
        self, calls: UnaryCalls, route: _Route, responder: Responder, payload: bytes, ends_s: float
    ) -> None:
        self.ends_s = ends_s
        self.on_abort: Callable[[], object] | None = None
        self._calls = calls
        self._route = route
        self._responder = responder
        self._payload: bytes | None = payload
        """None once the handler has started, or the call has ended."""
        self._coroutine: Any = None
        self._awaited: asyncio.Future[Any] | None = None

    @property
    def info(self) -> CallInfo:
        """Identifies the client."""
        return self._route.info

    @property
    def has_ended(self) -> bool:
        """Whether the shortcut that has taken the call need not answer it."""
        return self._payload is None

    def finish[Result](self, outcome_of: Callable[[Result], Outcome], result: Result) -> None:
        """Continue with the outcome of the shortcut, unless the call has ended meanwhile."""
        if self._payload is None:
            return
        try:
            outcome = outcome_of(result)
        except Exception as error:
            self._fail(error)
            return
        if outcome is None:
            self.run_handler()
        elif isinstance(outcome, bytes):
            self._send(PREFIX.pack(0, len(outcome)) + outcome)
        else:
            self._fail(outcome)

    def run_handler(self) -> bool:
        """Start the handler; return whether it waits."""
        route, payload, self._payload = self._route, self._payload, None
        assert payload is not None
        info = route.info if self.ends_s == math.inf else CallInfo(*route.info[:3], self.ends_s)
        try:
            self._coroutine = route.handler(route.method.decode(payload), info)
        except Exception as error:
            self._fail(error)
        return self.resume()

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
        if self._coroutine is not None:
            if self._awaited is not None:
                self._awaited.cancel()
            with suppress(asyncio.CancelledError, Exception):
                self._coroutine.throw(asyncio.CancelledError())
                self._coroutine.close()
        elif self._payload is None:
            return
        elif self.on_abort is not None:
            self.on_abort()
        self._end()
        if status is None:
            self._route.stats.finish(Code.CANCELED)
        else:
            _refuse(self._route.stats, self._responder, status)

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
        self._send(body)

    def _send(self, body: bytes) -> None:
        self._end()
        stats = self._route.stats
        stats.sent += 1
        stats.finish(OK)
        self._calls.traffic.sent_bytes += len(body)
        self._responder.respond(HEAD, body, TRAILERS_OK)

    def _fail(self, error: Exception) -> None:
        self._end()
        status = handler_status(error, self._route.method.path, self._calls.status_of)
        _refuse(self._route.stats, self._responder, status)

    def _end(self) -> None:
        self._payload = self._coroutine = self._awaited = self._responder.on_abort = None
        self._calls.waiting.pop(self, None)


def _refuse(stats: MethodStats, responder: Responder, status: Status) -> None:
    stats.finish(status.code)
    respond_with_status(responder, status)


def respond_with_status(responder: Responder, status: Status) -> None:
    """End a call without a message."""
    responder.respond(encode_response(200, (CONTENT_TYPE, *status_headers(status))), b"", b"")
