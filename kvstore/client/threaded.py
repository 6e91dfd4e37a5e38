"""gRPC in forked processes and under gevent.

gRPC's asyncio API uses one polling thread per process, which does not exist in a forked child, so
calls never end there. Forked processes therefore use gRPC's threaded API through
``ThreadedChannel``, which has the methods of ``grpc.aio.Channel`` that this client needs.

Inherited channels and calls must not be freed in the child: the last of them would wait for the
missing thread. An ended call can outlive its channel in a reference cycle.

Under gevent the polling thread would be a greenlet that never yields.
"""

from __future__ import annotations

import asyncio
import functools
import os
import queue
import threading
import weakref
from collections.abc import AsyncIterator, Callable, Generator, Sequence
from types import SimpleNamespace
from typing import Any, Final

import grpc
from grpc._cython import cygrpc

from consensus.runtime.concurrency.threads import start_thread, under_gevent
from consensus.runtime.system.forksafety import call_in_children

# With gRPC's default, epoll, a fork during a call can crash either process. gRPC selects the
# strategy for its first channel. Before 1.86 it has read the variable already during its import.
# With poll, a child can still crash inside the fork, but far less often: in gRPC 1.86.1,
# ``PollPoller::HandleForkInChild`` reads a connection's handle after another thread has freed it.
if "GRPC_POLL_STRATEGY" not in os.environ:
    os.environ["GRPC_POLL_STRATEGY"] = "poll"
    cygrpc.reset_grpc_config_vars()

POLLING_ENDS_S: Final = 2.0
"""How long a closing channel waits for its polling thread, which wakes up every 0.2 s."""

Options = Sequence[tuple[str, int | str]]
Codec = Callable[[Any], Any]

_channels_and_calls: weakref.WeakSet[object] = weakref.WeakSet()
_inherited: list[object] = []
_forked = False
_first_user = 0
"""The process that opened the first channel: this one, or one from which it was forked."""


def _after_fork_in_child() -> None:
    global _forked
    _forked = True
    _inherited.extend(_channels_and_calls)
    _channels_and_calls.clear()


call_in_children(_after_fork_in_child)


def keep_in_children[Call](call: Call) -> Call:
    """Return a new call, which a forked child then never frees."""
    _channels_and_calls.add(call)
    return call


def open_channel(
    target: str, options: Options, credentials: grpc.ChannelCredentials | None
) -> grpc.aio.Channel:
    """Return a channel that works in this process.

    Args:
        credentials: None for no TLS.
    """
    global _first_user
    _first_user = _first_user or os.getpid()
    if under_gevent() and _first_user == os.getpid():
        _start_native_poller()
    elif _forked:
        if under_gevent():
            _poll_in_gevent_pool(os.getpid())
        return ThreadedChannel(target, options, credentials)
    if credentials is None:
        channel = grpc.aio.insecure_channel(target, options=options)
    else:
        channel = grpc.aio.secure_channel(target, credentials, options=options)
    _channels_and_calls.add(channel)
    return channel


@functools.cache
def _start_native_poller() -> None:
    """Start the polling thread of the asyncio API as a real thread, which then never ends.

    gRPC's own support of gevent covers only the threaded API, and only in one thread.
    """

    def native_thread(target: Callable[[], None], **_: Any) -> SimpleNamespace:
        return SimpleNamespace(start=lambda: start_thread(target, "grpc poller"))

    cygrpc.threading = SimpleNamespace(**{**vars(threading), "Thread": native_thread})
    try:
        cygrpc.init_grpc_aio()
    finally:
        cygrpc.threading = threading


@functools.cache
def _poll_in_gevent_pool(process_id: int) -> None:
    from grpc.experimental.gevent import init_gevent

    init_gevent()


class ThreadedChannel:
    """A channel of gRPC's threaded API. Bound to the running event loop."""

    def __init__(
        self, target: str, options: Options, credentials: grpc.ChannelCredentials | None
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._state = grpc.ChannelConnectivity.IDLE
        self._changed = asyncio.Event()
        self._calls: weakref.WeakSet[Any] = weakref.WeakSet()
        if credentials is None:
            self._channel = grpc.insecure_channel(target, options=options)
        else:
            self._channel = grpc.secure_channel(target, credentials, options=options)
        self._channel.subscribe(self._on_state, try_to_connect=True)

    def _on_state(self, state: grpc.ChannelConnectivity) -> None:
        _post(self._loop, self._set_state, state)

    def _set_state(self, state: grpc.ChannelConnectivity) -> None:
        if self._state is not grpc.ChannelConnectivity.SHUTDOWN:
            self._state = state
        self._changed.set()
        self._changed = asyncio.Event()

    def get_state(self, try_to_connect: bool = False) -> grpc.ChannelConnectivity:
        """Return the last state that gRPC reported."""
        if try_to_connect and self._state is grpc.ChannelConnectivity.IDLE:
            self._channel.unsubscribe(self._on_state)
            self._channel.subscribe(self._on_state, try_to_connect=True)
        return self._state

    async def wait_for_state_change(self, last_observed_state: grpc.ChannelConnectivity) -> None:
        """Return once the state is another one."""
        while self._state is last_observed_state:
            await self._changed.wait()

    async def close(self, grace: float | None = None) -> None:
        """Close the channel after ``grace`` seconds and cancel its calls.

        If you cancel this call, repeat it: the channel must stay open while gRPC polls its state.
        """
        if grace:
            await asyncio.sleep(grace)
        self._set_state(grpc.ChannelConnectivity.SHUTDOWN)
        for call in list(self._calls):
            call.cancel()
        await self._stop_polling()
        self._channel.close()

    async def _stop_polling(self) -> None:
        """End gRPC's thread that polls the state. It prints a traceback for a closed channel."""
        self._channel.unsubscribe(self._on_state)
        ends_s = self._loop.time() + POLLING_ENDS_S
        while self._channel._connectivity_state.polling:
            if self._loop.time() > ends_s:
                return
            await asyncio.sleep(0.01)

    def unary_unary(
        self, method: str, request_serializer: Codec, response_deserializer: Codec
    ) -> Callable[..., _UnaryCall]:
        """Return a function that makes unary calls."""
        make = self._channel.unary_unary(method, request_serializer, response_deserializer)

        def call(request: Any, **options: Any) -> _UnaryCall:
            return self._track(_UnaryCall(make.future(request, **options)))

        return call

    def unary_stream(
        self, method: str, request_serializer: Codec, response_deserializer: Codec
    ) -> Callable[..., _StreamCall]:
        """Return a function that makes calls with streamed responses."""
        make = self._channel.unary_stream(method, request_serializer, response_deserializer)

        def call(request: Any, **options: Any) -> _StreamCall:
            return self._track(_StreamCall(make(request, **options), None))

        return call

    def stream_stream(
        self, method: str, request_serializer: Codec, response_deserializer: Codec
    ) -> Callable[..., _StreamCall]:
        """Return a function that opens bidirectional streams."""
        make = self._channel.stream_stream(method, request_serializer, response_deserializer)

        def call(**options: Any) -> _StreamCall:
            requests: queue.SimpleQueue[Any] = queue.SimpleQueue()
            return self._track(_StreamCall(make(iter(requests.get, _END), **options), requests))

        return call

    def _track[Call](self, call: Call) -> Call:
        self._calls.add(call)
        return call


_END: Final = object()


class _UnaryCall:
    """A unary call; await it once."""

    def __init__(self, future: Any) -> None:
        self._future = future

    def cancel(self) -> None:
        self._future.cancel()

    def __await__(self) -> Generator[Any, None, Any]:
        return self._answer().__await__()

    async def _answer(self) -> Any:
        loop = asyncio.get_running_loop()
        done = asyncio.Event()
        self._future.add_done_callback(lambda _: _post(loop, done.set))
        try:
            await done.wait()
        except asyncio.CancelledError:
            self._future.cancel()
            raise
        try:
            return self._future.result()
        except grpc.FutureCancelledError:
            raise asyncio.CancelledError from None
        except grpc.RpcError as error:
            raise _as_aio(error) from None


class _StreamCall:
    """A call with a streamed response. Each read waits in its own thread."""

    def __init__(self, call: Any, requests: queue.SimpleQueue[Any] | None) -> None:
        self._call = call
        self._requests = requests
        if not call.add_callback(self._end_requests):
            self._end_requests()

    def _end_requests(self) -> None:
        if self._requests is not None:
            self._requests.put(_END)

    def cancel(self) -> None:
        self._call.cancel()

    async def write(self, request: Any) -> None:
        if self._requests is None:
            raise TypeError("this call takes one request")
        self._requests.put(request)

    async def done_writing(self) -> None:
        self._end_requests()

    async def read(self) -> Any:
        """Return the next answer, or ``grpc.aio.EOF``."""
        loop = asyncio.get_running_loop()
        answer: asyncio.Future[Any] = loop.create_future()
        threading.Thread(target=self._next, args=(loop, answer), daemon=True).start()
        try:
            return await answer
        except asyncio.CancelledError:
            self.cancel()
            raise

    def __aiter__(self) -> AsyncIterator[Any]:
        return self

    async def __anext__(self) -> Any:
        answer = await self.read()
        if answer is grpc.aio.EOF:
            raise StopAsyncIteration
        return answer

    def _next(self, loop: asyncio.AbstractEventLoop, answer: asyncio.Future[Any]) -> None:
        """Wait for the next answer. Runs in a thread."""
        try:
            result = next(self._call, grpc.aio.EOF)
        except grpc.RpcError as error:
            if error.code() is grpc.StatusCode.CANCELLED and self._call.cancelled():
                _post(loop, answer.cancel)
            else:
                _post(loop, _fail, answer, _as_aio(error))
        else:
            _post(loop, _answer, answer, result)


def _answer(future: asyncio.Future[Any], result: Any) -> None:
    if not future.done():
        future.set_result(result)


def _fail(future: asyncio.Future[Any], error: Exception) -> None:
    if not future.done():
        future.set_exception(error)


def _post(loop: asyncio.AbstractEventLoop, function: Callable[..., Any], *args: Any) -> None:
    """Run a function in the event loop, unless the loop is closed."""
    try:
        loop.call_soon_threadsafe(function, *args)
    except RuntimeError:
        if not loop.is_closed():
            raise


def _as_aio(error: Any) -> grpc.aio.AioRpcError:
    """Convert an error of the threaded API to the asyncio API."""
    return grpc.aio.AioRpcError(
        error.code(),
        grpc.aio.Metadata(),
        grpc.aio.Metadata(),
        error.details(),
        error.debug_error_string(),
    )
