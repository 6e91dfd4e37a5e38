"""A connection to an endpoint, and whether its member still answers.

A member can stop answering without closing its connections: its process is suspended, or the
network drops packets. etcd refuses clients that ping more than every 5 seconds, which is too slow
for short leases. The client therefore calls the member's health service if it was silent for a
while: before a write, and while a stream is open.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, Final

import grpc
from google.protobuf.message import Message

from kvstore.client.addresses import Endpoint
from kvstore.client.rpcs import HEALTH, RANGE, Rpc
from kvstore.client.threaded import keep_in_children
from kvstore.errors import Code, EtcdError, Status
from kvstore.pb import etcdserverpb_pb2 as pb

FRESH_S: Final = 1.0
"""A member that answered so recently needs no check before a write."""
STREAM_CHECK_S: Final = 2.0
"""How long a member may be silent while a stream to it is open, before a health check."""
ANSWER_S: Final = 1.5
"""How long a member has to answer a health check."""

Metadata = Sequence[tuple[str, str]]

_SILENCE: Final = frozenset({grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.UNAVAILABLE})


class MemberSilent(EtcdError):
    """A call was cancelled because its member stopped answering."""

    def __init__(self) -> None:
        super().__init__(Status(Code.UNAVAILABLE, "it is connected, but does not answer"))


class Link:
    """A connected channel to ``endpoint``.

    Args:
        on_silence: called once when the member stops answering.
    """

    def __init__(
        self, endpoint: Endpoint, channel: grpc.aio.Channel, on_silence: Callable[[Link], None]
    ) -> None:
        self.endpoint = endpoint
        self.channel = channel
        self.authentication = asyncio.Lock()
        self.is_silent = False
        self.is_retired = False
        """Whether its member has failed a call, so that the next call tries a new connection."""
        self.is_closed = False
        self.calls = 0
        """The calls and streams in progress."""
        self._on_silence = on_silence
        self._answered_at = time.monotonic()
        self._served_at = self._answered_at
        self._check: asyncio.Task[bool] | None = None
        self._service: asyncio.Task[bool] | None = None
        self._streams: set[Any] = set()
        self._guard: asyncio.Task[None] | None = None

    @property
    def is_fresh(self) -> bool:
        """Whether the member answered recently."""
        return not self.is_silent and time.monotonic() - self._answered_at < FRESH_S

    def require_open(self) -> None:
        """Raise ``EtcdError`` if no call can begin. A caller that has waited must check again."""
        if self.is_closed:
            raise EtcdError(Status(Code.UNAVAILABLE, "its connection was closed"))

    async def ask[Request: Message, Response: Message](
        self,
        rpc: Rpc[Request, Response],
        request: Request,
        timeout_s: float,
        metadata: Metadata = (),
    ) -> Response:
        """Make a call; return its response.

        Raises ``grpc.aio.AioRpcError``, or ``EtcdError`` if the link is closed or a stream
        ended without an answer.
        """
        self.require_open()
        self.calls += 1
        try:
            answer = await _ask(self.channel, rpc, request, timeout_s, metadata)
        except grpc.aio.AioRpcError as error:
            if error.code() not in _SILENCE:
                self._answered_at = time.monotonic()
            raise
        except asyncio.CancelledError:
            self._raise_silence()
            raise
        finally:
            self.calls -= 1
        self._answered_at = time.monotonic()
        if isinstance(request, pb.RangeRequest) and not request.serializable:
            self._served_at = self._answered_at
        return answer

    async def answers(self, timeout_s: float = ANSWER_S) -> bool:
        """Return whether the member answers a health check; concurrent callers share one.

        A member that is silent for ``ANSWER_S`` seconds counts as lost.
        """
        try:
            async with asyncio.timeout(timeout_s):
                return await asyncio.shield(self.start_check())
        except TimeoutError:
            return False

    def start_check(self) -> asyncio.Task[bool]:
        """Start a health check, or return the one in progress."""
        if self._check is None:
            self._check = asyncio.create_task(self._answers())
            self._check.add_done_callback(self._checked)
        return self._check

    async def serves(self, timeout_s: float, metadata: Metadata) -> bool:
        """Return whether the member answers linearizable reads, which need a leader.

        If it has not answered one recently, one caller tests it for all.
        """
        if time.monotonic() - self._served_at < timeout_s:
            return True
        if self._service is None:
            self._service = asyncio.create_task(self.answers_read(timeout_s, metadata))
            self._service.add_done_callback(self._served)
        return await asyncio.shield(self._service)

    async def answers_read(self, timeout_s: float, metadata: Metadata) -> bool:
        """Return whether the member answers a linearizable read now."""
        request = pb.RangeRequest(key=b"health", keys_only=True)
        return await self._is_answered(RANGE, request, timeout_s, metadata)

    def mark_silent(self) -> None:
        """Mark the member as lost and end its streams."""
        if not self.is_silent:
            self.is_silent = True
            self._on_silence(self)
            for call in list(self._streams):
                call.cancel()

    @contextmanager
    def guarded(self, call: Any) -> Iterator[None]:
        """Cancel a stream if the member stops answering during the block."""
        self._streams.add(call)
        self.calls += 1
        if self._guard is None:
            self._guard = asyncio.create_task(self._guard_streams())
        try:
            yield
        except asyncio.CancelledError:
            self._raise_silence()
            raise
        finally:
            self._streams.discard(call)
            self.calls -= 1
            if not self._streams and self._guard is not None:
                self._guard.cancel()
                self._guard = None

    def _raise_silence(self) -> None:
        """Raise ``MemberSilent`` if the call was cancelled because the member was lost."""
        if self.is_silent and not _is_cancelled():
            raise MemberSilent from None

    def _checked(self, check: asyncio.Task[bool]) -> None:
        self._check = None
        if not check.cancelled():
            check.exception()

    def _served(self, service: asyncio.Task[bool]) -> None:
        self._service = None
        if not service.cancelled():
            service.exception()

    async def _answers(self) -> bool:
        answered = await self._is_answered(HEALTH, HEALTH.request(), ANSWER_S, ())
        if not answered:
            self.mark_silent()
        return answered

    async def _is_answered[Request: Message, Response: Message](
        self, rpc: Rpc[Request, Response], request: Request, timeout_s: float, metadata: Metadata
    ) -> bool:
        try:
            await self.ask(rpc, request, timeout_s, metadata)
        except grpc.aio.AioRpcError as error:
            return error.code() not in _SILENCE
        except asyncio.CancelledError:
            if _is_cancelled():
                raise
            return False  # the channel was closed
        except EtcdError:
            return False
        return True

    async def _guard_streams(self) -> None:
        while not self.is_silent:
            silent_s = time.monotonic() - self._answered_at
            if silent_s < STREAM_CHECK_S:
                await asyncio.sleep(STREAM_CHECK_S - silent_s)
            else:
                await self.answers(2 * ANSWER_S)


def _is_cancelled() -> bool:
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0


async def send(call: Any, request: object) -> None:
    """Write the first request of a stream.

    A member that refuses a stream does not wait for that request. gRPC then replaces the member's
    status with an internal error, or raises an error of its own.
    """
    try:
        await call.write(request)
    except grpc.aio.AioRpcError as error:
        if error.code() is not grpc.StatusCode.INTERNAL:
            raise
        raise EtcdError(Status(Code.UNAVAILABLE, "it has refused the stream")) from None
    except asyncio.InvalidStateError:
        pass  # ``read`` raises the status


async def _ask[Request: Message, Response: Message](
    channel: grpc.aio.Channel,
    rpc: Rpc[Request, Response],
    request: Request,
    timeout_s: float,
    metadata: Metadata,
) -> Response:
    answer: Response
    if not rpc.streaming:
        start = channel.unary_unary(*rpc.stub_args)
        answer = await keep_in_children(start(request, timeout=timeout_s, metadata=metadata))
        return answer
    start = channel.stream_stream(*rpc.stub_args)
    call = keep_in_children(start(timeout=timeout_s, metadata=metadata))
    try:
        await send(call, request)
        with suppress(grpc.aio.InternalError):  # the server has ended the call: ``read`` says why
            await call.done_writing()
        answer = await call.read()
        if answer is grpc.aio.EOF:
            raise EtcdError(Status(Code.UNAVAILABLE, "the stream ended without an answer"))
        return answer
    finally:
        call.cancel()
