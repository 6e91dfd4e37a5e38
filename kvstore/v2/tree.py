"""The operations of the v2 API.

Every change is one transaction whose conditions are v2's rules. If it fails, the keys are read to
find the violated rule; if there is none any more, the transaction is repeated.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any, Final

import attrs

from kvstore.errors import EtcdError
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.v2 import errors
from kvstore.v2.errors import ErrorCode, PermanentDirectory, V2Error
from kvstore.v2.leases import DIRECTORY_LEASES, new_directory_lease
from kvstore.v2.nodes import Event, TreeNode
from kvstore.v2.paths import ROOT, ancestors, marker, range_end, to_text

Invoke = Callable[[Any], Awaitable[Any]]
"""Returns the response to a v3 request: Range, Txn, LeaseGrant or LeaseRevoke."""

KEYS_PER_ITERATION: Final = 500
"""Keys of a listing that one event loop iteration processes."""


@attrs.frozen(slots=True)
class Expected:
    """The value and the modified index that a file must have; false if neither is given."""

    value: bytes | None = None
    index: int = 0

    def __bool__(self) -> bool:
        return self.value is not None or self.index != 0

    def conditions(self, key: bytes) -> list[pb.Compare]:
        """Return the conditions that the file exists and is as expected."""
        conditions = [_exists(key)]
        if self.value is not None:
            conditions.append(pb.Compare(key=key, target=pb.Compare.VALUE, value=self.value))
        if self.index:
            conditions.append(pb.Compare(key=key, target=pb.Compare.MOD, mod_revision=self.index))
        return conditions

    def check(self, found: Event) -> None:
        """Raise error 102 or 101 unless the node is the expected file."""
        node, causes = found.node, []
        if node.value is None:
            raise V2Error(errors.NOT_A_FILE, to_text(node.key), found.index)
        if self.value is not None and node.value != self.value:
            causes.append(f"[{to_text(self.value)} != {to_text(node.value)}]")
        if self.index and node.modified_index != self.index:
            causes.append(f"[{self.index} != {node.modified_index}]")
        if causes:
            raise V2Error(errors.COMPARE_FAILED, " ".join(causes), found.index)


ANY: Final = Expected()


class Tree:
    """v2's operations on a v3 store. They raise ``V2Error``, and the errors of ``invoke``."""

    def __init__(self, invoke: Invoke, *, serializable: bool = False) -> None:
        self._invoke = invoke
        self._serializable = serializable

    async def get(
        self, key: bytes, *, children: bool = False, recursive: bool = False, values: bool = True
    ) -> Event:
        """Read a file or a directory; error 100 if it is missing."""
        found = await self._invoke(pb.RangeRequest(key=key, serializable=self._serializable))
        index = found.header.revision
        if found.kvs and key != ROOT:
            return Event("get", index, TreeNode.of(found.kvs[0]))
        found = await self._invoke(
            pb.RangeRequest(
                key=marker(key),
                range_end=range_end(key),
                limit=0 if children else 1,
                keys_only=not values,
                revision=index,
                serializable=self._serializable,
            )
        )
        if key == ROOT:
            node = TreeNode(ROOT, is_directory=True)
        elif found.kvs:
            node = TreeNode.directory(key, found.kvs[0])
        else:
            raise V2Error(errors.KEY_NOT_FOUND, to_text(key), index)
        for count, kv in enumerate(found.kvs if children else (), 1):
            node.add(kv, recursive)
            if count % KEYS_PER_ITERATION == 0:
                await asyncio.sleep(0)
        return Event("get", index, node)

    async def set(self, key: bytes, value: bytes | None, ttl_s: int = 0) -> Event:
        """Write a file, or a directory for the value None; error 102 if it is of the other kind."""
        if value is None and ttl_s:
            return await self.restart_directory_ttl(key, ttl_s, create=True)
        await self._refuse_root(key)
        async with self._lease(ttl_s, is_directory=value is None) as lease:
            put = _put(key, value, lease)
            other_kind = _absent(key) if value is None else _no_directory(key)
            create = pb.TxnRequest(compare=[other_kind, *_no_files_above(key)], success=[put])
            done = await self._txn(
                [_exists(put.request_put.key)], [put], [pb.RequestOp(request_txn=create)]
            )
            inner = done if done.succeeded else done.responses[0].response_txn
            if not inner.succeeded:
                raise await self._occupied(key, errors.NOT_A_FILE)
            return _written("set", put, inner, done.header.revision)

    async def create(self, key: bytes, value: bytes | None, ttl_s: int = 0) -> Event:
        """Write a new file, or a directory for the value None; error 105 if the name exists."""
        await self._refuse_root(key)
        async with self._lease(ttl_s, is_directory=value is None) as lease:
            put = _put(key, value, lease)
            done = await self._txn(_unused(key), [put])
            if not done.succeeded:
                raise await self._occupied(key, errors.KEY_EXISTS)
            return _written("create", put, done, done.header.revision)

    async def create_in_order(self, directory: bytes, value: bytes | None, ttl_s: int = 0) -> Event:
        """Like ``create``, with a number as the name that is higher than those created before."""
        async with self._lease(ttl_s, is_directory=value is None) as lease:
            number = index = await self._index(directory)
            while True:
                number = max(number, index) + 1
                key = marker(directory) + b"%020d" % number
                # Locks and queues rely on the order: no higher name may have appeared meanwhile.
                is_last = _absent(key, range_end(directory))
                is_last.result, is_last.create_revision = pb.Compare.LESS, index + 1
                put = _put(key, value, lease)
                done = await self._txn([is_last, *_unused(key)], [put])
                if done.succeeded:
                    return _written("create", put, done, done.header.revision)
                error = await self._occupied(key, errors.KEY_EXISTS)
                if error.code != errors.KEY_EXISTS:
                    raise error
                index = error.index

    async def update(
        self, key: bytes, value: bytes | None, ttl_s: int = 0, expected: Expected = ANY
    ) -> Event:
        """Write an existing file; the value None changes only its time to live."""
        await self._refuse_root(key)
        async with self._lease(ttl_s, is_directory=False) as lease:
            put = _put(key, value or b"", lease)
            put.request_put.ignore_value = value is None
            done = await self._change_file(key, expected, put)
        return _written("compareAndSwap" if expected else "update", put, done, done.header.revision)

    async def update_directory(self, key: bytes, ttl_s: int = 0) -> Event:
        """Set the time to live of a directory; error 100 if it is missing."""
        await self._refuse_root(key)
        found = await self.get(key)
        if not found.node.is_directory:
            raise V2Error(errors.NOT_A_FILE, to_text(key), found.index)
        async with self._lease(ttl_s, is_directory=True) as lease:
            put = _put(key, None, lease)
            done = await self._txn([_exists(marker(key), range_end(key))], [put])
            if not done.succeeded:  # It has expired with its keys, or was removed.
                raise V2Error(errors.KEY_NOT_FOUND, to_text(key), done.header.revision)
        event = _written("update", put, done, done.header.revision)
        return attrs.evolve(event, previous=found.node)

    async def restart_directory_ttl(self, key: bytes, ttl_s: int, *, create: bool) -> Event:
        """Set the TTL of a directory that has a TTL or is empty; otherwise error 102.

        The caller has not asked to change an existing directory, so the TTL must not delete
        permanent keys. The rule is a condition of the transaction: it holds during concurrent
        writes, and members of all releases apply it equally.
        """
        await self._refuse_root(key)
        contents = marker(key) + b"\0", range_end(key)
        required = [_absent(key), *_no_files_above(key)] if create else [_exists(marker(key))]
        async with self._lease(ttl_s, is_directory=True) as lease:
            put = _put(key, None, lease)
            if_empty = pb.TxnRequest(
                compare=[_absent(*contents), *required], success=[put], failure=[_first(*contents)]
            )
            done = await self._txn(_has_ttl(key), [put], [pb.RequestOp(request_txn=if_empty)])
            inner = done if done.succeeded else done.responses[0].response_txn
            if inner.succeeded:
                return _written("set", put, inner, done.header.revision)
            if inner.responses[0].response_range.kvs:
                raise PermanentDirectory(to_text(key), done.header.revision)
            raise await self._occupied(key, errors.NOT_A_FILE if create else errors.KEY_NOT_FOUND)

    async def confirm_refresh(self, directory: TreeNode) -> Event | None:
        """Write a marker again with its renewed lease; None if it no longer has that lease."""
        put = _put(directory.key, None, directory.lease)
        has_lease = pb.Compare(
            key=marker(directory.key), target=pb.Compare.LEASE, lease=directory.lease
        )
        done = await self._txn([has_lease], [put])
        return _written("update", put, done, done.header.revision) if done.succeeded else None

    async def remove(self, key: bytes, expected: Expected = ANY) -> Event:
        """Remove a file; error 100 if it is missing, 102 if it is a directory."""
        await self._refuse_root(key)
        done = await self._change_file(key, expected, _delete(key, prev_kv=True))
        previous = TreeNode.of(done.responses[0].response_delete_range.prev_kvs[0])
        action = "compareAndDelete" if expected else "delete"
        return Event.deletion(action, done.header.revision, previous)

    async def remove_directory(self, key: bytes, *, recursive: bool) -> Event:
        """Remove a directory or a file; without ``recursive``, error 108 if it has contents."""
        await self._refuse_root(key)
        if not recursive and not (await self.get(key)).node.is_directory:
            return await self.remove(key)
        prefix, end = marker(key), range_end(key)
        done = await self._txn(
            [] if recursive else [_absent(prefix + b"\0", end)],
            [_first(key), _first(prefix, end), _delete(key), _delete(prefix, end)],
        )
        index = done.header.revision
        if not done.succeeded:
            raise V2Error(errors.DIRECTORY_NOT_EMPTY, to_text(key), index)
        file, inside = (response.response_range.kvs for response in done.responses[:2])
        if not file and not inside:
            raise V2Error(errors.KEY_NOT_FOUND, to_text(key), index)
        previous = TreeNode.of(file[0]) if file else TreeNode.directory(key, inside[0])
        return Event.deletion("delete", index, previous)

    async def _change_file(
        self, key: bytes, expected: Expected, change: pb.RequestOp
    ) -> pb.TxnResponse:
        while not (done := await self._txn(expected.conditions(key), [change])).succeeded:
            expected.check(await self.get(key))
        return done

    async def _occupied(self, key: bytes, code: ErrorCode) -> V2Error:
        """Return why a key could not be created: error 104 for a file above it, else ``code``."""
        done = await self._txn([], [_first(each) for each in ancestors(key)])
        for response in done.responses:
            for kv in response.response_range.kvs:
                return V2Error(errors.NOT_A_DIRECTORY, to_text(kv.key), done.header.revision)
        return V2Error(code, to_text(key), done.header.revision)

    @contextlib.asynccontextmanager
    async def _lease(self, ttl_s: int, *, is_directory: bool) -> AsyncIterator[int]:
        """Yield a new lease, or 0 for no time to live; revoke it if the change is refused."""
        grant = pb.LeaseGrantRequest(TTL=ttl_s, ID=new_directory_lease() if is_directory else 0)
        lease = (await self._invoke(grant)).ID if ttl_s else 0
        try:
            yield lease
        except V2Error:
            if lease:
                with contextlib.suppress(EtcdError):  # It may have expired.
                    await self._invoke(pb.LeaseRevokeRequest(ID=lease))
            raise

    async def _refuse_root(self, key: bytes) -> None:
        if key == ROOT:
            raise V2Error(errors.ROOT_IS_READ_ONLY, "/", await self._index(key))

    async def _index(self, key: bytes) -> int:
        return int((await self._invoke(pb.RangeRequest(key=key, count_only=True))).header.revision)

    async def _txn(
        self,
        compare: Sequence[pb.Compare],
        success: Sequence[pb.RequestOp],
        failure: Sequence[pb.RequestOp] = (),
    ) -> pb.TxnResponse:
        request = pb.TxnRequest(compare=compare, success=success, failure=failure)
        response: pb.TxnResponse = await self._invoke(request)
        return response


def _written(action: str, put: pb.RequestOp, done: pb.TxnResponse, index: int) -> Event:
    """Return the event of a transaction that has run ``put``."""
    request, kv = put.request_put, done.responses[0].response_put.prev_kv
    previous = TreeNode.of(kv) if kv.key else None
    kv.key, kv.lease, kv.mod_revision = request.key, request.lease, index
    kv.create_revision = kv.create_revision or index
    if not request.ignore_value:
        kv.value = request.value
    return Event(action, index, TreeNode.of(kv), previous)


def _exists(key: bytes, end: bytes = b"") -> pb.Compare:
    return pb.Compare(key=key, range_end=end, result=pb.Compare.GREATER, version=0)


def _absent(key: bytes, end: bytes = b"") -> pb.Compare:
    return pb.Compare(key=key, range_end=end, target=pb.Compare.CREATE, create_revision=0)


def _has_ttl(directory: bytes) -> list[pb.Compare]:
    """Any other lease of the marker does not count, because it leaves the keys permanent."""
    key, target, ids = marker(directory), pb.Compare.LEASE, DIRECTORY_LEASES
    return [
        pb.Compare(key=key, target=target, result=pb.Compare.GREATER, lease=ids.start - 1),
        pb.Compare(key=key, target=target, result=pb.Compare.LESS, lease=ids.stop),
    ]


def _no_directory(key: bytes) -> pb.Compare:
    return _absent(marker(key), range_end(key))


def _no_files_above(key: bytes) -> list[pb.Compare]:
    return [_absent(each) for each in ancestors(key)]


def _unused(key: bytes) -> list[pb.Compare]:
    return [_absent(key), _no_directory(key), *_no_files_above(key)]


def _first(key: bytes, end: bytes = b"") -> pb.RequestOp:
    return pb.RequestOp(request_range=pb.RangeRequest(key=key, range_end=end, limit=1))


def _put(key: bytes, value: bytes | None, lease: int) -> pb.RequestOp:
    key = marker(key) if value is None else key
    return pb.RequestOp(request_put=pb.PutRequest(key=key, value=value, lease=lease, prev_kv=True))


def _delete(key: bytes, end: bytes = b"", *, prev_kv: bool = False) -> pb.RequestOp:
    request = pb.DeleteRangeRequest(key=key, range_end=end, prev_kv=prev_kv)
    return pb.RequestOp(request_delete_range=request)
