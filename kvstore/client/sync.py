"""The blocking client.

One background thread runs the event loop of all blocking clients, because gRPC does not support
several loops that end separately. Each method runs the method of an ``AsyncClient`` there. Clients
may be used from any thread, but not within an event loop. After a fork they work in both processes;
leases and locks stay with the process that acquired them.
"""

import asyncio
import functools
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator, Sequence
from concurrent.futures import CancelledError
from contextlib import AbstractAsyncContextManager
from types import TracebackType
from typing import Any, Concatenate, Self

from consensus.runtime.concurrency.loopthread import ProcessLoopThread
from consensus.runtime.concurrency.tasks import cancel_and_wait
from kvstore.client.aio import AsyncClient
from kvstore.client.endpoints import DEFAULT_ENDPOINT, Tls
from kvstore.client.errors import OutcomeUnknown
from kvstore.client.lease import Lease
from kvstore.client.recipes import Leadership, Lock
from kvstore.client.records import Event, KeyValue, PutResult, Text
from kvstore.client.watch import Watch
from kvstore.errors import Code, Status

_THREAD = ProcessLoopThread("kvstore-client")


class _Closed(OutcomeUnknown):
    def __init__(self) -> None:
        super().__init__(Status(Code.CANCELED, "the client was closed during the call"))


def _run[R](work: Coroutine[Any, Any, R]) -> R:
    """Run a coroutine in the background loop and return its result; an interrupt cancels it."""
    try:
        return _THREAD.get().run(work)
    except CancelledError:  # only ``close`` cancels a waiting call
        raise _Closed from None


class _Calls:
    """The calls of one client in which threads wait.

    Closing the connections would not end them all: a watch or a lock connects again.
    """

    def __init__(self) -> None:
        self._tasks: set[asyncio.Task[Any]] = set()

    def run[R](self, call: Callable[[], Awaitable[R]]) -> R:
        return _run(self._track(call))

    def next[R](self, items: AsyncIterator[R]) -> R | None:
        """Return the next item; None at the end, and if the client is closed meanwhile."""
        try:
            return self.run(lambda: anext(items, None))
        except _Closed:
            return None

    async def cancel(self) -> None:
        loop = asyncio.get_running_loop()  # a forked child also has the tasks of its parent
        await cancel_and_wait(*(task for task in self._tasks if task.get_loop() is loop))

    async def _track[R](self, call: Callable[[], Awaitable[R]]) -> R:
        task = asyncio.current_task()
        assert task is not None, "the background loop runs each call in a task"
        self._tasks.add(task)
        try:
            return await call()
        finally:
            self._tasks.discard(task)


def _blocking[**P, R](
    method: Callable[Concatenate[AsyncClient, P], Coroutine[Any, Any, R]],
) -> Callable[Concatenate[Client, P], R]:
    """Return a blocking version of a method of ``AsyncClient``."""

    def call(self: Client, /, *args: P.args, **kwargs: P.kwargs) -> R:
        return self._calls.run(lambda: method(self._client, *args, **kwargs))

    functools.update_wrapper(call, method)
    return call


class SyncWatch:
    """A watch as an iterator of events. Returned by ``Client.watch``.

    ``close`` may be called from another thread; the iteration then ends.

    Args:
        loop: ignored. Each call uses the event loop of the calling process.
    """

    def __init__(self, loop: object, watch: Watch) -> None:
        self._watch = watch
        self._calls = _Calls()

    def __enter__(self) -> Self:
        self._calls.run(self._watch.__aenter__)
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Iterator[Event]:
        return self

    def __next__(self) -> Event:
        event = self._calls.next(self._watch)
        if event is None:
            raise StopIteration
        return event

    def close(self) -> None:
        """End the watch."""
        _run(self._watch.close())


class SyncHeld[Held]:
    """A lease, lock or leadership that is held for a block.

    Entering returns the ``Lease``, ``Lock`` or ``Leadership``, whose attributes may be read from
    any thread.
    """

    def __init__(self, make: Callable[[], AbstractAsyncContextManager[Held, None]]) -> None:
        self._make = make
        self._calls = _Calls()
        self._manager: AbstractAsyncContextManager[Held, None] | None = None

    def __enter__(self) -> Held:
        self._manager, held = self._calls.run(self._enter)
        return held

    async def _enter(self) -> tuple[AbstractAsyncContextManager[Held, None], Held]:
        manager = self._make()
        return manager, await manager.__aenter__()

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if self._manager is not None:
            _run(self._manager.__aexit__(kind, error, traceback))


class Client:
    """A blocking client for an etcd v3 cluster, with the arguments and methods of ``AsyncClient``.

    >>> with Client(["10.0.1.10:2379", "10.0.1.11:2379"]) as client:
    ...     client.put("/config/title", "Welcome")
    ...     for kv in client.get_prefix("/config/"):
    ...         print(kv.key, kv.value)
    """

    def __init__(
        self,
        endpoints: str | Sequence[str] = DEFAULT_ENDPOINT,
        *,
        timeout_s: float = 5.0,
        dial_timeout_s: float = 2.0,
        tls: Tls | None = None,
        user: str | None = None,
        password: str | None = None,
    ) -> None:
        self._client = AsyncClient(
            endpoints,
            timeout_s=timeout_s,
            dial_timeout_s=dial_timeout_s,
            tls=tls,
            user=user,
            password=password,
        )
        self._closed = False
        self._calls = _Calls()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connections. Closing twice is allowed.

        Watches that are waiting in other threads end, and any other calls in progress raise
        ``OutcomeUnknown``.
        """
        if not self._closed:
            self._closed = True
            _run(self._calls.cancel())  # first, so that a waiting lock can revoke its lease
            _run(self._client.close())

    def _held[Held](
        self, make: Callable[[], AbstractAsyncContextManager[Held, None]]
    ) -> SyncHeld[Held]:
        held = SyncHeld(make)
        held._calls = self._calls
        return held

    put = _blocking(AsyncClient.put)
    get = _blocking(AsyncClient.get)
    get_prefix = _blocking(AsyncClient.get_prefix)
    range = _blocking(AsyncClient.range)
    delete = _blocking(AsyncClient.delete)
    delete_prefix = _blocking(AsyncClient.delete_prefix)
    txn = _blocking(AsyncClient.txn)
    compact = _blocking(AsyncClient.compact)
    lease_grant = _blocking(AsyncClient.lease_grant)
    lease_revoke = _blocking(AsyncClient.lease_revoke)
    lease_keepalive = _blocking(AsyncClient.lease_keepalive)
    lease_time_to_live = _blocking(AsyncClient.lease_time_to_live)
    leases = _blocking(AsyncClient.leases)
    member_list = _blocking(AsyncClient.member_list)
    status = _blocking(AsyncClient.status)
    alarms = _blocking(AsyncClient.alarms)
    alarm_disarm = _blocking(AsyncClient.alarm_disarm)
    hash_kv = _blocking(AsyncClient.hash_kv)
    defragment = _blocking(AsyncClient.defragment)
    snapshot = _blocking(AsyncClient.snapshot)
    leader = _blocking(AsyncClient.leader)
    auth_enable = _blocking(AsyncClient.auth_enable)
    auth_disable = _blocking(AsyncClient.auth_disable)
    auth_status = _blocking(AsyncClient.auth_status)
    user_add = _blocking(AsyncClient.user_add)
    user_delete = _blocking(AsyncClient.user_delete)
    user_change_password = _blocking(AsyncClient.user_change_password)
    user_get = _blocking(AsyncClient.user_get)
    user_list = _blocking(AsyncClient.user_list)
    user_grant_role = _blocking(AsyncClient.user_grant_role)
    user_revoke_role = _blocking(AsyncClient.user_revoke_role)
    role_add = _blocking(AsyncClient.role_add)
    role_delete = _blocking(AsyncClient.role_delete)
    role_get = _blocking(AsyncClient.role_get)
    role_list = _blocking(AsyncClient.role_list)
    role_grant_permission = _blocking(AsyncClient.role_grant_permission)
    role_revoke_permission = _blocking(AsyncClient.role_revoke_permission)

    def watch(self, *args: Any, **options: Any) -> SyncWatch:
        """Watch keys. The arguments are the same as for ``AsyncClient.watch``.

        >>> with client.watch("/config/", prefix=True) as watch:
        ...     for event in watch:
        ...         print(event.type.name, event.kv.key, event.kv.value)
        """
        watch = SyncWatch(None, self._client.watch(*args, **options))
        watch._calls = self._calls
        return watch

    def lease(self, ttl_s: int) -> SyncHeld[Lease]:
        """Keep a lease alive during a ``with`` block; see ``AsyncClient.lease``."""
        return self._held(lambda: self._client.lease(ttl_s))

    def lock(
        self,
        name: Text,
        *,
        value: Text = b"",
        ttl_s: int = 10,
        timeout_s: float | None = None,
    ) -> SyncHeld[Lock]:
        """Hold a lock during a ``with`` block; see ``AsyncClient.lock``."""
        return self._held(
            lambda: self._client.lock(name, value=value, ttl_s=ttl_s, timeout_s=timeout_s)
        )

    def campaign(
        self, name: Text, value: Text, *, ttl_s: int = 10, timeout_s: float | None = None
    ) -> SyncHeld[Leadership]:
        """Be the leader of an election during a ``with`` block; see ``AsyncClient.campaign``."""
        return self._held(
            lambda: self._client.campaign(name, value, ttl_s=ttl_s, timeout_s=timeout_s)
        )

    def proclaim(self, leadership: Leadership, value: Text) -> PutResult:
        """Publish a new value as the leader; see ``Leadership.proclaim``."""
        return _run(leadership.proclaim(value))

    def observe(self, name: Text) -> Iterator[KeyValue]:
        """Iterate over the leaders of an election; see ``AsyncClient.observe``."""
        leaders = self._client.observe(name)
        try:
            while (leader := self._calls.next(leaders)) is not None:
                yield leader
        finally:
            _run(leaders.aclose())
