"""Watches that deliver every change once and in order, also after reconnects.

A ``Watch`` knows the next revision to deliver. When its stream ends, it opens a new one from that
revision at the next endpoint. If the revision has been compacted, it raises ``Compacted``: read the
current state and watch from there. A learner, or a member without a leader, ends the stream.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from typing import Any, Final, Self

import attrs
import grpc

from kvstore.client import rpcs
from kvstore.client.connection import (
    BACKOFF_MAX_S,
    BACKOFF_S,
    REQUIRE_LEADER,
    STALE_TOKEN,
    Connection,
)
from kvstore.client.errors import Compacted, EndpointsUnavailable, WatchCanceled
from kvstore.client.failover import cannot_serve
from kvstore.client.link import send
from kvstore.client.records import Event, EventType, Header, Text, key_range
from kvstore.errors import Code, EtcdError
from kvstore.pb import etcdserverpb_pb2 as pb

_BROKEN: Final = frozenset({Code.INTERNAL, Code.CANCELED, Code.UNKNOWN})


@attrs.frozen(slots=True)
class WatchBatch:
    """One response from a watch.

    A response without events is a progress notification, which means that all changes up to
    ``header.revision`` have been delivered.

    Args:
        header: the member that sent the response, and its revision.
        events: the changes, in the order of their revisions.
    """

    header: Header
    events: tuple[Event, ...]


@attrs.define(eq=False)
class _Feed:
    """The messages of a watch, from all its streams.

    It has no reference to the ``Watch``, so that a watch without references is freed and ends.
    """

    _connection: Connection
    _request: pb.WatchCreateRequest
    _reconnect_timeout_s: float | None
    next_revision: int
    created: bool = False
    closed: bool = False
    call: Any = None
    on_stream: bool = False
    _with_new_token: bool = False

    async def messages(self) -> AsyncGenerator[pb.WatchResponse]:
        """Yield messages and reconnect when a stream ends."""
        backoff_s = BACKOFF_S
        lost_at: float | None = None
        while not self.closed:
            try:
                async with contextlib.aclosing(self._one_stream()) as messages:
                    async for message in messages:
                        backoff_s, lost_at = BACKOFF_S, None
                        yield message
            except EtcdError as error:
                lost_at = time.monotonic() if lost_at is None else lost_at
                if not self._may_reconnect(error, time.monotonic() - lost_at):
                    raise
            if not self.closed:
                await asyncio.sleep(backoff_s)
                backoff_s = min(2 * backoff_s, BACKOFF_MAX_S)

    def _may_reconnect(self, error: EtcdError, lost_s: float) -> bool:
        if error.status in STALE_TOKEN:
            # Only once: a second refusal is final.
            self._with_new_token = not self._with_new_token
            return self._with_new_token
        if isinstance(error, Compacted | WatchCanceled):
            return False
        if not cannot_serve(error.status) and error.status.code not in _BROKEN:
            return False
        limit_s = self._reconnect_timeout_s
        if not self.created:
            if isinstance(error, EndpointsUnavailable):
                return False
            limit_s = self._connection.timeout_s if limit_s is None else limit_s
        return limit_s is None or lost_s <= limit_s

    async def _one_stream(self) -> AsyncGenerator[pb.WatchResponse]:
        """Yield the messages of one stream."""
        request = pb.WatchCreateRequest()
        request.CopyFrom(self._request)
        request.start_revision = self.next_revision
        try:
            async with self._connection.stream(rpcs.WATCH, metadata=REQUIRE_LEADER) as call:
                self.call = call
                if self.closed:
                    return
                await send(call, pb.WatchRequest(create_request=request))
                while (message := await call.read()) is not grpc.aio.EOF:
                    first = self._advance_revision(message)
                    if not message.created or first:
                        yield message
        except asyncio.CancelledError:
            if not self.closed:
                raise
        finally:
            self.call = None
            self.on_stream = False

    def _advance_revision(self, message: pb.WatchResponse) -> bool:
        """Advance ``next_revision``. Returns True for the response that created the watch."""
        if message.canceled:
            if message.compact_revision:
                raise Compacted(message.compact_revision)
            self._connection.check_reason(message.cancel_reason)
            raise WatchCanceled(message.cancel_reason or "no reason given")
        first = message.created and not self.created
        if message.created:
            self.created = self.on_stream = True
            self._with_new_token = False
            if self.next_revision == 0:
                self.next_revision = message.header.revision + 1
        elif message.events:
            behind = message.events[-1].kv.mod_revision + 1
            self.next_revision = max(self.next_revision, behind)
        else:
            self.next_revision = max(self.next_revision, message.header.revision + 1)
        return first


class Watch:
    """A watch as an async iterator of events. Returned by ``AsyncClient.watch``.

    When you use the watch as a context manager, entering it waits until the server has created the
    watch, so you receive every later change. Leaving the block closes the watch. Otherwise, the
    watch is created when you start iterating.

    No event is lost if an iteration is cancelled, for example by a timeout.
    """

    def __init__(
        self,
        connection: Connection,
        request: pb.WatchCreateRequest,
        reconnect_timeout_s: float | None = None,
    ) -> None:
        self._feed = _Feed(connection, request, reconnect_timeout_s, request.start_revision)
        self._messages = self._feed.messages()
        self._process_id = os.getpid()
        self._inherited: list[object] = []
        self._pending: list[Event] = []

    @property
    def next_revision(self) -> int:
        """The next revision to deliver; 0 before the watch is created."""
        return self._feed.next_revision

    async def __aenter__(self) -> Self:
        while not self._feed.created:
            await self._next_message()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __aiter__(self) -> AsyncIterator[Event]:
        return self

    async def __anext__(self) -> Event:
        while not self._pending:
            message = await self._next_message()
            self._pending.extend(reversed([Event.of(event) for event in message.events]))
        return self._pending.pop()

    async def batches(self) -> AsyncIterator[WatchBatch]:
        """Iterate over whole responses, including progress notifications.

        All events from one revision arrive in the same response.
        """
        async for message in self.messages():
            if not message.created:
                yield WatchBatch(
                    Header.of(message.header), tuple(Event.of(event) for event in message.events)
                )

    async def messages(self) -> AsyncIterator[pb.WatchResponse]:
        """Iterate over the server's raw messages. The first confirms that the watch was created."""
        while True:
            try:
                message = await self._next_message()
            except StopAsyncIteration:
                return
            yield message

    async def request_progress(self) -> None:
        """Request a progress notification, which is a batch without events.

        Has no effect until the server has created the watch on the current stream.
        """
        if self._feed.call is not None and self._feed.on_stream:
            await self._feed.call.write(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))

    async def close(self) -> None:
        """End the watch and its iteration."""
        self._feed.closed = True
        self._pending.clear()
        if self._process_id != os.getpid():
            return
        if self._feed.call is not None:
            self._feed.call.cancel()
        with contextlib.suppress(RuntimeError):  # the reading task handles the end of the call
            await self._messages.aclose()

    async def _next_message(self) -> pb.WatchResponse:
        if self._process_id != os.getpid():
            # The stream belongs to the parent process. It must
            # not be closed here either.
            self._inherited += [self._messages, self._feed.call]
            self._process_id = os.getpid()
            self._messages = self._feed.messages()
        try:
            return await anext(self._messages)
        except asyncio.CancelledError:
            # The generator has ended; a new one continues after the last message.
            self._messages = self._feed.messages()
            raise


class WatchCalls:
    """The call of the Watch service."""

    connection: Connection

    def watch(
        self,
        key: Text,
        range_end: Text | None = None,
        *,
        prefix: bool = False,
        from_key: bool = False,
        start_revision: int = 0,
        prev_kv: bool = False,
        progress_notify: bool = False,
        skip: Sequence[EventType] = (),
        reconnect_timeout_s: float | None = None,
    ) -> Watch:
        """Watch ``key``, ``[key, range_end)``, a prefix, or everything from ``key`` on.

        Args:
            start_revision: the first revision to deliver; 0 is the next revision. Older
                revisions are delivered from history.
            prev_kv: include the previous value in events.
            progress_notify: send periodic progress notifications (see ``Watch.batches``).
            skip: event types to leave out.
            reconnect_timeout_s: fail if no endpoint responds for this many seconds. With None, the
                watch keeps trying to reconnect.

        Iterating raises ``Compacted`` if the next revision is no longer available (see its
        ``compact_revision``), ``WatchCanceled`` if the server cancels the watch, and
        ``EndpointsUnavailable`` if the watch cannot be created.

        >>> async with client.watch("/config/", prefix=True) as watch:
        ...     async for event in watch:
        ...         print(event.type.name, event.kv.key, event.kv.value)
        """
        start, end = key_range(key, range_end, prefix=prefix, from_key=from_key)
        request = pb.WatchCreateRequest(
            key=start,
            range_end=end,
            start_revision=start_revision,
            prev_kv=prev_kv,
            progress_notify=progress_notify,
            filters=[
                pb.WatchCreateRequest.NOPUT
                if each is EventType.PUT
                else pb.WatchCreateRequest.NODELETE
                for each in skip
            ],
        )
        return Watch(self.connection, request, reconnect_timeout_s)
