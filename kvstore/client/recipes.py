"""Locks and leader elections.

Both use etcd's algorithm: each contender creates the key ``<name>/<lease ID in hex>``. The key with
the lowest create revision is the holder; every other contender waits for the deletion of the key
before its own. Waiting continues after reconnects and compactions. A contender whose lease expires
starts again at the end of the queue.

A lease can expire while its holder is suspended. Each holder therefore has a fencing token, the
create revision of its key, which grows with every holder. The protected resource should refuse
lower tokens, or be written in a transaction with ``when=[lock.held()]``.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Awaitable, Callable
from functools import partial
from typing import Self

from kvstore.client.connection import BACKOFF_MAX_S
from kvstore.client.errors import Compacted, LeaseLost
from kvstore.client.failover import cannot_serve
from kvstore.client.kv import KVCalls, SortOrder, SortTarget
from kvstore.client.lease import Lease, LeaseCalls
from kvstore.client.records import EventType, KeyValue, PutResult, RangeResult, Text, to_bytes
from kvstore.client.txn import Comparison, Delete, Get, Put, create_revision
from kvstore.client.watch import Watch, WatchCalls
from kvstore.errors import LEASE_NOT_FOUND, EtcdError


class Calls(KVCalls, LeaseCalls, WatchCalls):
    """The calls that locks and elections use."""


async def _until_answered[Found](
    read: Callable[[], Awaitable[Found]], lease: Lease | None
) -> Found:
    """Read, and repeat it while no member answers or until ``lease`` is lost."""
    while True:
        if lease is not None:
            lease.check()
        try:
            return await read()
        except EtcdError as error:
            if not cannot_serve(error.status):
                raise
        await asyncio.sleep(BACKOFF_MAX_S)


async def _until_changed(watch: Watch, timeout_s: float | None) -> None:
    """Return after a change, or when the keys must be read again."""
    try:
        async with asyncio.timeout(timeout_s), watch:
            await anext(watch)
    except TimeoutError, Compacted:
        pass
    except EtcdError as error:
        if not cannot_serve(error.status):
            raise
        await asyncio.sleep(BACKOFF_MAX_S)


class Candidacy:
    """A contender for a lock or an election."""

    def __init__(
        self,
        calls: Calls,
        name: Text,
        value: Text,
        ttl_s: int,
        timeout_s: float | None = None,
    ) -> None:
        self._calls = calls
        self._prefix = to_bytes(name) + b"/"
        self._value = to_bytes(value)
        self._ttl_s = ttl_s
        self._timeout_s = timeout_s
        self._lease = Lease(calls, ttl_s)
        self._released = False
        self.key = b""
        """This contender's key, ``<name>/<lease ID in hex>``; empty before the block is entered."""
        self.fencing_token = 0
        """The create revision of ``key``, which is higher for each new holder.

        It is 0 until the lock or leadership has been acquired.
        """

    @property
    def lease(self) -> Lease:
        """The contender's lease."""
        return self._lease

    @property
    def is_held(self) -> bool:
        """Whether the lock or leadership is still held, according to the client's clock."""
        return self.fencing_token > 0 and not self._released and not self._lease.is_lost

    def check(self) -> None:
        """Raise ``LeaseLost`` if the lock or leadership is no longer held."""
        if self._released:
            raise LeaseLost(self._lease.id, "it was released")
        self._lease.check()

    def held(self) -> Comparison:
        """Return a condition for transactions that is true while this contender is the holder.

        Raises ``RuntimeError`` if the lock or leadership has not been acquired yet.
        """
        if self.fencing_token == 0:
            raise RuntimeError("not acquired yet: use it inside its `async with` block")
        return create_revision(self.key) == self.fencing_token

    async def __aenter__(self) -> Self:
        async with asyncio.timeout(self._timeout_s):
            await self._acquire()
        return self

    async def _acquire(self) -> None:
        while True:
            async with contextlib.AsyncExitStack() as stack:
                await stack.enter_async_context(self._lease)
                with contextlib.suppress(LeaseLost):
                    self.fencing_token = await self._wait_until_holder()
                    stack.pop_all()  # acquired: __aexit__ releases it
                    return
            self._lease = Lease(self._calls, self._ttl_s)

    async def __aexit__(self, *_: object) -> None:
        self._released = True
        try:
            # Wake the next contender even if the revocation below fails.
            with contextlib.suppress(EtcdError):
                if not self._lease.is_lost:
                    delete = Delete(self.key)
                    await self._calls.txn(when=[self.held()], then=[delete], repeatable=True)
        finally:
            await self._lease.__aexit__()

    async def _wait_until_holder(self) -> int:
        """Wait until this contender is the holder; return the fencing token.

        Raises ``LeaseLost``.
        """
        self.key = self._prefix + f"{self._lease.id:x}".encode()
        # Repeatable, because only this contender writes its key.
        try:
            entered = await self._calls.txn(
                when=[create_revision(self.key) == 0],
                then=[Put(self.key, self._value, lease=self._lease.id), Get(self.key)],
                otherwise=[Get(self.key)],
                repeatable=True,
            )
        except EtcdError as error:
            if error.status == LEASE_NOT_FOUND:
                raise LeaseLost(self._lease.id, "it expired or was revoked") from None
            raise
        found = entered.responses[-1]
        if not isinstance(found, RangeResult):
            raise TypeError(f"a Get was answered with {type(found).__name__}")
        token = found.kvs[0].create_revision
        before = partial(self._predecessor, token)
        while (earlier := await _until_answered(before, self._lease)) is not None:
            await self._until_deleted(*earlier)
        still = await _until_answered(partial(self._calls.get, self.key), self._lease)
        if still is None or still.create_revision != token:
            raise LeaseLost(self._lease.id, "its key is gone")
        self._lease.check()
        return token

    async def _predecessor(self, token: int) -> tuple[bytes, int] | None:
        found = await self._calls.range(
            self._prefix,
            prefix=True,
            limit=1,
            sort_by=SortTarget.CREATE,
            order=SortOrder.DESCEND,
            max_create_revision=token - 1,
            keys_only=True,
        )
        return (found.kvs[0].key, found.header.revision + 1) if found.kvs else None

    async def _until_deleted(self, key: bytes, start_revision: int) -> None:
        """Wait until a key is deleted, or until the queue must be read again."""
        watch = self._calls.watch(key, start_revision=start_revision, skip=[EventType.PUT])
        await _until_changed(watch, self._lease.ttl_s)


class Lock(Candidacy):
    """A lock, created by ``AsyncClient.lock``."""


class Leadership(Candidacy):
    """The leadership of an election, as returned by ``AsyncClient.campaign``."""

    async def proclaim(self, value: Text) -> PutResult:
        """Publish a new value as the leader. Raises ``LeaseLost`` if the leadership was lost."""
        self.check()
        changed = await self._calls.txn(
            when=[self.held()], then=[Put(self.key, value, lease=self._lease.id)]
        )
        if not changed.succeeded:
            raise LeaseLost(self._lease.id, "its key is gone")
        result = changed.responses[0]
        if not isinstance(result, PutResult):
            raise TypeError(f"a Put was answered with {type(result).__name__}")
        return result


class RecipeCalls(Calls):
    """Locks and elections."""

    def lock(
        self,
        name: Text,
        *,
        value: Text = b"",
        ttl_s: int = 10,
        timeout_s: float | None = None,
    ) -> Lock:
        """Return a context manager that holds the lock ``name`` during the block.

        Raises ``TimeoutError`` if the lock is not acquired within ``timeout_s``.

        >>> async with client.lock("/locks/report") as lock:
        ...     await storage.write(report, fencing_token=lock.fencing_token)
        """
        return Lock(self, name, value, ttl_s, timeout_s)

    def campaign(
        self, name: Text, value: Text, *, ttl_s: int = 10, timeout_s: float | None = None
    ) -> Leadership:
        """Return a context manager that waits to win the election ``name``.

        You are the leader during the block. Raises ``TimeoutError`` if you are not elected within
        ``timeout_s``.

        >>> async with client.campaign("/election/scheduler", "node1") as leadership:
        ...     while leadership.is_held:
        ...         await do_one_task()
        """
        return Leadership(self, name, value, ttl_s, timeout_s)

    async def leader(self, name: Text) -> KeyValue | None:
        """Return the key of the leader of the election ``name``."""
        found = await self._first(to_bytes(name) + b"/")
        return found.kvs[0] if found.kvs else None

    async def observe(self, name: Text) -> AsyncGenerator[KeyValue]:
        """Iterate over the leaders of ``name`` and their values, starting with the current one.

        If several changes happen in quick succession, you may receive only the last one.

        >>> async for leader in client.observe("/election/scheduler"):
        ...     print(leader.value)
        """
        prefix = to_bytes(name) + b"/"
        seen = (b"", 0)
        found = await self._first(prefix)
        while True:
            if found.kvs and (found.kvs[0].key, found.kvs[0].mod_revision) != seen:
                seen = (found.kvs[0].key, found.kvs[0].mod_revision)
                yield found.kvs[0]
            watch = self.watch(prefix, prefix=True, start_revision=found.header.revision + 1)
            await _until_changed(watch, None)
            found = await _until_answered(partial(self._first, prefix), None)

    async def _first(self, prefix: bytes) -> RangeResult:
        return await self.range(
            prefix, prefix=True, limit=1, sort_by=SortTarget.CREATE, order=SortOrder.ASCEND
        )
