"""The blocking calls of a ``SyncClient``, which use a socket in the thread of their caller.

A call takes a dispatcher from a pool, and runs that dispatcher's coroutines with ``run_blocking``.

- A dispatcher and its connections belong to one call at a time. So there is no lock, and a signal
  handler that interrupts a call takes another dispatcher.
- Each dispatcher is a caller of its own to the group, with its own sequence numbers.
- An exception during a transfer ends the connection, because a part of a frame may be lost. The
  member then cancels the request.
- The client's event loop establishes the connections, so a slow handshake continues while the call
  tries another member. All dispatchers of a client use the same endpoint.
"""

from __future__ import annotations

import asyncio
import json
import math
import socket
import ssl
import time
from collections.abc import Coroutine, Sequence
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Final, cast

from consensus.calls.dispatcher import CommandBatch, Dispatcher, PendingCommand, Target
from consensus.calls.links import Link, Outcome, Poll, PollResult
from consensus.calls.options import CallOptions
from consensus.client.connection import CHECK_S, ClientConnection, PendingRequest
from consensus.client.endpoints import ClientConfig, Endpoints
from consensus.client.frames import MalformedFrame
from consensus.client.socket_transport import SocketTransport
from consensus.errors import ConsensusError
from consensus.runtime.concurrency.blocking import block, run_blocking
from consensus.runtime.concurrency.portal import CoroutineJob, Portal
from consensus.runtime.concurrency.threads import Flag
from consensus.types import Consistency

if TYPE_CHECKING:
    import httpx


POOL_SIZE: Final = 4
"""Further concurrent calls join the batches of the client's event loop. Waiting for the pool could
deadlock, and a connection for each of thousands of greenlets would exhaust the descriptors."""


class PoolDispatcher(Dispatcher):
    """The dispatcher of a ``SyncClient`` in one process."""

    def __init__(self, config: ClientConfig, portal: Portal) -> None:
        shared = Endpoints(config)
        super().__init__(shared, portal)
        self._routes = [_BlockingEndpoints(shared, portal) for _ in range(POOL_SIZE)]
        self._pool = [Dispatcher(route, portal) for route in self._routes]
        self._users: dict[Dispatcher, object] = {}
        """The call that has each dispatcher. One atomic step takes a dispatcher and records its
        user, so ``_release`` finds it wherever an exception has ended the call."""
        self._batched: set[object] = set()
        """The blocking calls in the event loop."""

    def read_blocking(self, target: Target, request: Any, options: CallOptions) -> Any:
        call = object()
        try:
            if (own := self._take(call)) is None:
                answer = super().read_blocking(target, request, options)
                self._batched.discard(call)
            else:
                answer = run_blocking(own.read(target, request, options))
                del self._users[own]
        except BaseException:
            self._release(call)
            raise
        return answer

    def replicate_blocking(self, command: PendingCommand) -> None:
        try:
            if (own := self._take(command)) is None:
                super().replicate_blocking(command)
                self._batched.discard(command)
            else:
                run_blocking(own.replicate(CommandBatch(command.kind, [command])))
                del self._users[own]
        except BaseException:
            self._release(command)
            raise

    async def close(self) -> None:
        await asyncio.gather(*(route.close() for route in self._routes))
        await super().close()

    def _take(self, call: object) -> Dispatcher | None:
        """Return a free dispatcher, or None if the call goes through the portal."""
        is_refused = self.portal.closed or asyncio._get_running_loop() is self.portal.loop
        # Joining a large batch costs less than a request.
        if not is_refused and len(self._batched) < POOL_SIZE:
            for dispatcher in self._pool:
                if self._users.setdefault(dispatcher, call) is call:
                    return dispatcher
        self._batched.add(call)
        return None

    def _release(self, call: object) -> None:
        self._batched.discard(call)
        for dispatcher in self._pool:
            if self._users.get(dispatcher) is call:
                dispatcher._first_sequences.clear()
                del self._users[dispatcher]


class BlockingConnection(ClientConnection):
    """A connection with one request at a time, whose caller also makes the checks."""

    transport: SocketTransport
    _check_due_s: float | None = None
    _poll_ends_s = math.inf
    """The end of the last ``TimedPoll``. No other poll uses this connection."""

    async def timed_poll(self, poll: Poll, timeout_s: float) -> PollResult:
        self._poll_ends_s = time.monotonic() + timeout_s
        return await self.poll(poll, timeout_s)

    def send(self, frame: bytes) -> None:
        self.transport.write(frame)

    def drain(self) -> None:
        self.transport.abort()  # it is replaced only between two requests

    def refresh(self) -> None:
        """Notice that the member has closed the idle connection, before a command is sent."""
        try:
            self._check_sent_s = None  # its answer may have arrived long ago
            while self.transport.transfer(0):
                pass
            if self._check_due_s is not None and time.monotonic() > self._check_due_s + CHECK_S:
                self._check_due_s = None  # after a pause, the series of checks begins again
                self._check()
        except BaseException:
            self.transport.abort()
            raise

    async def _establish(
        self, connected: socket.socket, tls: ssl.SSLContext | None, host: str
    ) -> None:
        transport = SocketTransport(connected, self, tls, host)
        try:
            await transport.establish(self._greeted.is_set)
        except BaseException:
            transport.abort()
            raise
        # From now on callers read the frames, and any other exception is the caller's own.
        self.frame_errors = (MalformedFrame, json.JSONDecodeError, UnicodeDecodeError)

    def _schedule_check(self) -> None:
        if self._check_due_s is None:
            self._check_due_s = time.monotonic() + CHECK_S

    async def _exchange(self, number: int, frame: bytes, pending: PendingRequest) -> Any:
        await block(self._wait_for_response, number, frame, pending)
        return pending.response.result()

    def _wait_for_response(self, number: int, frame: bytes, pending: PendingRequest) -> None:
        transport = self.transport
        ends_s = self._poll_ends_s if pending.operation == "poll" else math.inf
        try:
            self._begin(number, frame, pending)
            while not pending.response.done():
                assert self._check_due_s is not None
                now_s = time.monotonic()
                transport.transfer(max(min(self._check_due_s, ends_s) - now_s, 0))
                if transport.is_closing():
                    self._fail_all()
                elif now_s >= self._check_due_s:
                    self._check_due_s = None
                    self._check()
                elif now_s >= ends_s and not pending.response.done():
                    pending.response.set_result(([], None))
            if self._cancel(number):
                transport.transfer(0)
                if transport.get_write_buffer_size():  # nobody would send the rest of the request
                    transport.abort()
        except BaseException:
            transport.abort()
            raise


class _BlockingEndpoints(Endpoints):
    """The connections of one dispatcher of the pool."""

    connection_class = BlockingConnection
    attempt_error = ConsensusError

    def __init__(self, shared: Endpoints, portal: Portal) -> None:
        super().__init__(shared._config, shared)
        self._shared = shared
        self._portal = portal

    @cached_property
    def http(self) -> httpx.AsyncClient:
        return self._shared.http

    async def choose(self, timeout_s: float) -> Link:
        dialer = self._dialers[self._current.place]
        if type(known := dialer.link) is BlockingConnection:
            await block(known.refresh)
            if dialer.current() is known:
                return known
        link = await _in_loop(self._portal, super().choose(timeout_s), writes=False)
        if type(link) is not BlockingConnection:
            return _LoopLink(link, self._portal)
        await block(link.refresh)  # its dial may have ended long ago
        return link

    def _start_dial(self, place: int) -> None:
        self._portal.call_soon(partial(super()._start_dial, place))

    def failed(self, link: Link) -> None:
        super().failed(link.link if isinstance(link, _LoopLink) else link)

    async def pause(self, seconds: float) -> None:
        await block(Flag().wait, seconds)  # unlike ``time.sleep``, it works in gevent's hub


class _LoopLink(Link):
    """Makes the attempts of an ``HttpLink`` in the event loop of its connections."""

    def __init__(self, link: Link, portal: Portal) -> None:
        self.link = link
        self._portal = portal

    async def propose_batch(
        self, commands: list[bytes], timeout_s: float, *, checked: bool, deduplicated: bool
    ) -> Sequence[Outcome]:
        proposing = self.link.propose_batch(
            commands, timeout_s, checked=checked, deduplicated=deduplicated
        )
        return await _in_loop(self._portal, proposing, writes=True)

    async def query(self, request: Any, consistency: Consistency, timeout_s: float) -> Any:
        reading = self.link.query(request, consistency, timeout_s)
        return await _in_loop(self._portal, reading, writes=False)

    async def timed_poll(self, poll: Poll, timeout_s: float) -> PollResult:
        return await _in_loop(self._portal, self.link.timed_poll(poll, timeout_s), writes=False)


async def _in_loop[T](portal: Portal, call: Coroutine[Any, Any, T], *, writes: bool) -> T:
    job = CoroutineJob(portal, call, writes)
    await block(job.wait)
    return cast(T, job.outcome())
