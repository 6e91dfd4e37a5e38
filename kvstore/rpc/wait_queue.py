"""Queues of keys, on which the services Lock and Election are based.

An entry of the queue NAME is a key ``NAME/LEASE``, which is deleted with its lease at the latest.
The key that was created first is the head of the queue. Clients of etcd's package ``concurrency``
use the same keys, so both can wait in the same queue.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import AsyncGenerator, Coroutine, Iterator
from typing import Any, Final

import attrs

from consensus.errors import ConsensusError, ProposalDropped, QueueFull, ReadFailed
from kvstore.errors import Code, EtcdError, Status
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb import mvccpb_pb2 as mvcc
from kvstore.rpc.context import ServerContext
from kvstore.rpc.kv import KVService
from kvstore.rpc.lease import LeaseService
from kvstore.rpc.registry import Call, Metadata
from kvstore.watch import WatchHub, WatchStream

SESSION_TTL_S: Final = 60
"""TTL of a lease that is created for a request without one."""
RENEWAL_S: Final = 20.0
READ_RETRIES_S: Final = 30.0
"""Time for which a waiting call repeats a read: longer than elections and restarts of members."""
RETRY_DELAY_S: Final = 0.2
REMOVAL_ATTEMPTS: Final = 100
"""How often an overloaded member tries to remove the entry of a canceled call."""


@attrs.frozen(slots=True)
class Entry:
    """An entry of a queue."""

    key: bytes
    create_revision: int
    mod_revision: int
    """Changes if another call with the same lease uses the entry, too."""
    lease: int
    owns_lease: bool
    """Whether the lease was created for this entry."""
    header: pb.ResponseHeader


@attrs.frozen(slots=True)
class _Detached:
    """The client of a call, for writes that continue after the call's deadline."""

    metadata: Metadata
    certificate_name: str
    client_host: str
    ends_s: float = math.inf


class WaitQueue:
    """Access to all queues for the calls of one member."""

    def __init__(
        self, context: ServerContext, kv: KVService, leases: LeaseService, hub: WatchHub
    ) -> None:
        self._context = context
        self._kv = kv
        self._leases = leases
        self._hub = hub
        self._tasks: set[asyncio.Task[Any]] = set()

    async def wait_for_head(
        self, name: bytes, lease: int, value: bytes | None, expired: str, call: Call
    ) -> tuple[Entry, pb.ResponseHeader]:
        """Add an entry to a queue, or find that of the same lease, and wait until it is the head.

        The entry is removed if the call fails or is canceled.

        Args:
            lease: 0 creates a lease.
            value: the key's value; None keeps that of an existing key.
            expired: message of the error if the entry expires. (etcd 3.4.23 reports success then.)

        Returns:
            The entry, and the response header of the last read.
        """
        detached = _Detached(call.metadata, call.certificate_name, call.client_host)
        adding = self._start(self._add(name, lease, value, detached))
        try:
            entry = await asyncio.shield(adding)
            renewing = self._start(self._renew(entry.lease)) if entry.owns_lease else None
            try:
                return entry, await self._wait_for_head(name, entry, expired, call)
            finally:
                if renewing is not None:
                    renewing.cancel()
        except BaseException:
            self._start(self._remove(adding, detached))
            raise

    async def changes(
        self, key: bytes, range_end: bytes, after_revision: int, call: Call
    ) -> AsyncGenerator[tuple[pb.ResponseHeader, mvcc.Event]]:
        """Yield the events of a range after a revision.

        Ends if that revision is compacted, or if the client loses the permission: read the keys
        again and continue from there.
        """
        stream = WatchStream(self._hub, self._context.watch_authorization(call))
        create = pb.WatchCreateRequest(
            key=key, range_end=range_end, start_revision=after_revision + 1
        )
        try:
            await stream.handle(pb.WatchRequest(create_request=create))
            async for responses in stream.responses():
                for data in responses:
                    response = pb.WatchResponse.FromString(data)
                    if response.canceled:
                        return
                    for event in response.events:
                        yield response.header, event
        finally:
            stream.close()

    async def txn(self, request: pb.TxnRequest, call: Call) -> pb.TxnResponse:
        """Run a transaction; errors have the code UNKNOWN."""
        with unknown_errors():
            return await self._kv.txn(request, call)

    async def read(self, request: pb.RangeRequest, call: Call) -> pb.RangeResponse:
        """Read keys; errors have the code UNKNOWN."""
        with unknown_errors():
            return await self._kv.range(request, call)

    async def read_repeatedly(self, request: pb.RangeRequest, call: Call) -> pb.RangeResponse:
        """Read keys for a waiting call, which must survive a change of leader."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + READ_RETRIES_S
        while True:
            try:
                return await self.read(request, call)
            except ReadFailed, ProposalDropped:
                if loop.time() > deadline:
                    raise
            await asyncio.sleep(RETRY_DELAY_S)

    # -- inside -------------------------------------------------------------------------------

    def _start[T](self, coroutine: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run a coroutine that does not end with the call."""
        task = asyncio.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _add(self, name: bytes, lease: int, value: bytes | None, call: Call) -> Entry:
        owns_lease = not lease
        if owns_lease:
            with unknown_errors():
                grant = pb.LeaseGrantRequest(TTL=SESSION_TTL_S)
                lease = (await self._leases.lease_grant(grant, call)).ID
        key = name + b"/%x" % lease
        create = pb.PutRequest(key=key, value=value or b"", lease=lease)
        update = pb.PutRequest(
            key=key, value=value or b"", ignore_value=value is None, ignore_lease=True
        )
        read = pb.RequestOp(request_range=pb.RangeRequest(key=key))
        response = await self.txn(
            pb.TxnRequest(
                compare=[pb.Compare(target=pb.Compare.CREATE, key=key, create_revision=0)],
                success=[pb.RequestOp(request_put=create), read],
                failure=[pb.RequestOp(request_put=update), read],
            ),
            call,
        )
        (kv,) = response.responses[1].response_range.kvs
        return Entry(key, kv.create_revision, kv.mod_revision, lease, owns_lease, response.header)

    async def _wait_for_head(
        self, name: bytes, entry: Entry, expired: str, call: Call
    ) -> pb.ResponseHeader:
        previous = entries_by_age(name)
        previous.max_create_revision = entry.create_revision - 1
        previous.sort_order = pb.RangeRequest.DESCEND
        previous.keys_only = True
        own = pb.RangeRequest(key=entry.key, keys_only=True)
        found = await self.read_repeatedly(previous, call)
        while found.kvs:
            await self._wait_deleted(found.kvs[0].key, found.header.revision, call)
            found = await self.read_repeatedly(previous, call)
            own_kvs = (await self.read_repeatedly(own, call)).kvs
            if not own_kvs or own_kvs[0].create_revision != entry.create_revision:
                raise unknown_error(expired)
        return found.header

    async def _wait_deleted(self, key: bytes, after_revision: int, call: Call) -> None:
        """Wait until a key is deleted, or until ``changes`` ends early."""
        async with contextlib.aclosing(self.changes(key, b"", after_revision, call)) as changes:
            async for _, event in changes:
                if event.type == mvcc.Event.DELETE:
                    return

    async def _renew(self, lease: int) -> None:
        while True:
            await asyncio.sleep(RENEWAL_S)
            with contextlib.suppress(ConsensusError):  # The next renewal may find a leader.
                await self._leases.renew(lease)

    async def _remove(self, adding: asyncio.Task[Entry], call: Call) -> None:
        """Remove an entry, unless another call uses it; if that fails, its lease will expire."""
        with contextlib.suppress(EtcdError, ConsensusError):
            entry = await adding
            unchanged = pb.Compare(
                target=pb.Compare.MOD, key=entry.key, mod_revision=entry.mod_revision
            )
            removal = pb.TxnRequest(compare=[unchanged], success=[delete(entry.key)])
            # The client may keep its lease alive, and the entry would then block all later ones.
            for _ in range(REMOVAL_ATTEMPTS):
                with contextlib.suppress(QueueFull):
                    await self.txn(removal, call)
                    return
                await asyncio.sleep(RETRY_DELAY_S)


def entries_by_age(name: bytes) -> pb.RangeRequest:
    """Return the request for the oldest entry of a queue."""
    return pb.RangeRequest(
        key=name + b"/",
        range_end=name + b"0",
        sort_target=pb.RangeRequest.CREATE,
        sort_order=pb.RangeRequest.ASCEND,
        limit=1,
    )


def delete(key: bytes) -> pb.RequestOp:
    """Return the operation that deletes a key."""
    return pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key))


@contextlib.contextmanager
def unknown_errors() -> Iterator[None]:
    """Change the code of errors to UNKNOWN, as etcd's Lock and Election do."""
    try:
        yield
    except EtcdError as error:
        raise unknown_error(error.status.message) from None


def unknown_error(message: str) -> EtcdError:
    """Return an error with the code UNKNOWN."""
    return EtcdError(Status(Code.UNKNOWN, message))
