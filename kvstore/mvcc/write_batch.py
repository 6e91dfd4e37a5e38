"""Recognizes the transactions of plain writes, which are validated and applied as a whole."""

from __future__ import annotations

from bisect import bisect_left
from typing import NamedTuple

from kvstore.mvcc.store import BATCH_CHANGES_MIN
from kvstore.pb.etcdserverpb_pb2 import PutRequest, TxnRequest


class WriteBatch(NamedTuple):
    """Valid puts of different keys, and deletes that cover none of them."""

    writes: list[tuple[bytes, bytes, int | None]]
    """(key, value, lease) for a put, (start, end, None) for a delete."""
    put_keys: list[bytes]
    """In ascending order."""


def has_options(put: PutRequest) -> bool:
    """Whether a put needs the previous value or lease of its key."""
    return put.prev_kv or put.ignore_value or put.ignore_lease


def as_write_batch(request: TxnRequest) -> WriteBatch | None:
    """Return the operations of a txn of several puts and deletes without options; else None."""
    if len(request.success) < BATCH_CHANGES_MIN or request.compare or request.failure:
        return None
    writes: list[tuple[bytes, bytes, int | None]] = []
    keys, ranges = [], []
    for operation in request.success:
        if operation.HasField("request_put"):
            put = operation.request_put
            if not (key := put.key) or has_options(put):
                return None
            keys.append(key)
            writes.append((key, put.value, put.lease))
        else:  # The key is empty for an operation that is not a delete.
            delete = operation.request_delete_range
            if not (key := delete.key) or delete.prev_kv:
                return None
            end = delete.range_end or key + b"\0"
            ranges.append((key, end))
            writes.append((key, end, None))
    keys.sort()
    for start, end in ranges:
        if end <= start or ((at := bisect_left(keys, start)) < len(keys) and keys[at] < end):
            return None
    return WriteBatch(writes, keys) if len(set(keys)) == len(keys) else None
