"""Keys and values: put, get, range, delete, transactions, compaction."""

from __future__ import annotations

import enum
from collections.abc import Sequence

from kvstore.client import rpcs
from kvstore.client.connection import Connection
from kvstore.client.records import (
    DeleteResult,
    Header,
    KeyValue,
    PutResult,
    RangeResult,
    Text,
    key_range,
    to_bytes,
)
from kvstore.client.txn import Comparison, Op, Txn, TxnResult
from kvstore.pb import etcdserverpb_pb2 as pb


class SortTarget(enum.Enum):
    """The field by which the results of a range request are sorted."""

    KEY = pb.RangeRequest.KEY
    """The bytes of the key."""
    VERSION = pb.RangeRequest.VERSION
    """The number of changes since the key was created."""
    CREATE = pb.RangeRequest.CREATE
    """The revision at which the key was created."""
    MOD = pb.RangeRequest.MOD
    """The revision of the key's last change."""
    VALUE = pb.RangeRequest.VALUE
    """The bytes of the value."""


class SortOrder(enum.Enum):
    """The direction in which the results of a range request are sorted.

    With NONE, results are sorted by key, or in ascending order of the sort target if you give one.
    """

    NONE = pb.RangeRequest.NONE
    """Ascending order, but with a ``limit`` the server may sort only the first keys in the range.

    To get the lowest results in the whole range by a field other than the key, use ``ASCEND``.
    """
    ASCEND = pb.RangeRequest.ASCEND
    """Ascending order. The whole range is sorted before ``limit`` is applied."""
    DESCEND = pb.RangeRequest.DESCEND
    """Descending order. The whole range is sorted before ``limit`` is applied."""


class KVCalls:
    """The calls of the KV service. All raise the errors of ``Connection.call``."""

    connection: Connection

    async def put(
        self,
        key: Text,
        value: Text = b"",
        *,
        lease: int = 0,
        prev_kv: bool = False,
        ignore_value: bool = False,
        ignore_lease: bool = False,
        timeout_s: float | None = None,
    ) -> PutResult:
        """Store ``value`` at ``key``.

        Args:
            lease: ID of the lease to attach the key to; 0 detaches it.
            prev_kv: include the previous key-value pair in the result.
            ignore_value: keep the value, change the lease only (the key must exist).
            ignore_lease: keep the lease, change the value only (the key must exist).

        >>> await client.put("/config/title", "Welcome")
        """
        request = pb.PutRequest(
            key=to_bytes(key),
            value=to_bytes(value),
            lease=lease,
            prev_kv=prev_kv,
            ignore_value=ignore_value,
            ignore_lease=ignore_lease,
        )
        return PutResult.of(await self.connection.call(rpcs.PUT, request, timeout_s=timeout_s))

    async def get(
        self,
        key: Text,
        *,
        revision: int = 0,
        serializable: bool = False,
        timeout_s: float | None = None,
    ) -> KeyValue | None:
        """Return the ``KeyValue`` for ``key``, or None if the key does not exist.

        Args:
            revision: read the key as it was at this revision. 0 means the current revision.
            serializable: read from the contacted member's local state, which is faster but may be
                stale.

        >>> kv = await client.get("/config/title")
        >>> kv.value
        b'Welcome'
        """
        found = await self.range(
            key, revision=revision, serializable=serializable, timeout_s=timeout_s
        )
        return found.kvs[0] if found.kvs else None

    async def get_prefix(
        self,
        prefix: Text,
        *,
        revision: int = 0,
        limit: int = 0,
        keys_only: bool = False,
        serializable: bool = False,
        timeout_s: float | None = None,
    ) -> tuple[KeyValue, ...]:
        """Return all keys that start with ``prefix``, in byte order. ``range`` has more options.

        >>> [kv.key for kv in await client.get_prefix("/config/")]
        [b'/config/title']
        """
        found = await self.range(
            prefix,
            prefix=True,
            revision=revision,
            limit=limit,
            keys_only=keys_only,
            serializable=serializable,
            timeout_s=timeout_s,
        )
        return found.kvs

    async def range(
        self,
        key: Text,
        range_end: Text | None = None,
        *,
        prefix: bool = False,
        from_key: bool = False,
        revision: int = 0,
        limit: int = 0,
        sort_by: SortTarget = SortTarget.KEY,
        order: SortOrder = SortOrder.NONE,
        serializable: bool = False,
        keys_only: bool = False,
        count_only: bool = False,
        min_mod_revision: int = 0,
        max_mod_revision: int = 0,
        min_create_revision: int = 0,
        max_create_revision: int = 0,
        timeout_s: float | None = None,
    ) -> RangeResult:
        """Read a range of keys.

        The range is ``[key, range_end)``. Pass ``prefix`` instead to read all keys that start with
        ``key``, or ``from_key`` to read all keys from ``key`` onwards.

        Filtering and sorting happen before ``limit`` is applied, and a limit of 0 means no limit.
        The ``count`` in the result ignores both the filters and the limit.
        """
        start, end = key_range(key, range_end, prefix=prefix, from_key=from_key)
        request = pb.RangeRequest(
            key=start,
            range_end=end,
            limit=limit,
            revision=revision,
            sort_order=order.value,
            sort_target=sort_by.value,
            serializable=serializable,
            keys_only=keys_only,
            count_only=count_only,
            min_mod_revision=min_mod_revision,
            max_mod_revision=max_mod_revision,
            min_create_revision=min_create_revision,
            max_create_revision=max_create_revision,
        )
        return RangeResult.of(await self.connection.call(rpcs.RANGE, request, timeout_s=timeout_s))

    async def delete(
        self,
        key: Text,
        range_end: Text | None = None,
        *,
        prefix: bool = False,
        from_key: bool = False,
        prev_kv: bool = False,
        timeout_s: float | None = None,
    ) -> DeleteResult:
        """Delete ``key`` or a range of keys. The result's ``deleted`` field counts them.

        >>> (await client.delete("/config/title")).deleted
        1
        """
        start, end = key_range(key, range_end, prefix=prefix, from_key=from_key)
        request = pb.DeleteRangeRequest(key=start, range_end=end, prev_kv=prev_kv)
        return DeleteResult.of(
            await self.connection.call(rpcs.DELETE_RANGE, request, timeout_s=timeout_s)
        )

    async def delete_prefix(
        self, prefix: Text, *, prev_kv: bool = False, timeout_s: float | None = None
    ) -> DeleteResult:
        """Delete all keys that start with ``prefix``, in one revision."""
        return await self.delete(prefix, prefix=True, prev_kv=prev_kv, timeout_s=timeout_s)

    async def txn(
        self,
        when: Sequence[Comparison] = (),
        then: Sequence[Op] = (),
        otherwise: Sequence[Op] = (),
        *,
        repeatable: bool | None = None,
        timeout_s: float | None = None,
    ) -> TxnResult:
        """Run a transaction (see ``kvstore.client.txn``).

        Args:
            repeatable: pass True if the transaction is idempotent, such as "create if absent" with
                a value that only you write. The client may then retry it when the outcome is
                unknown. By default, only read-only transactions are retried in that case.

        >>> result = await client.txn(
        ...     when=[version("/lock") == 0], then=[Put("/lock", "me")], otherwise=[Get("/lock")]
        ... )
        >>> result.succeeded
        True
        """
        transaction = Txn(when, then, otherwise)
        message = await self.connection.call(
            rpcs.TXN,
            transaction.request(),
            timeout_s=timeout_s,
            repeatable=not transaction.writes() if repeatable is None else repeatable,
        )
        return TxnResult.of(message)

    async def compact(
        self, revision: int, *, physical: bool = False, timeout_s: float | None = None
    ) -> Header:
        """Delete the history before ``revision``.

        With ``physical``, the call also waits until the space has been freed.
        """
        request = pb.CompactionRequest(revision=revision, physical=physical)
        message = await self.connection.call(rpcs.COMPACT, request, timeout_s=timeout_s)
        return Header.of(message.header)
