"""Checks of requests before they are proposed; each returns an error or None.

The order of the checks and the texts are etcd's (api/v3rpc, release 3.6).
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from typing import Final

from kvstore.errors import (
    DUPLICATE_KEY,
    EMPTY_KEY,
    INVALID_SORT_OPTION,
    KEY_NOT_FOUND,
    LEASE_PROVIDED,
    TOO_MANY_OPS,
    VALUE_PROVIDED,
    Status,
)
from kvstore.pb import etcdserverpb_pb2 as pb

MAX_TXN_OPS: Final = 128
"""etcd's default of ``--max-txn-ops``."""
NESTED_FACTOR: Final = 4
"""A transaction may have NESTED_FACTOR * ``--max-txn-ops`` operations including nested ones."""

_SORT_ORDERS: Final = frozenset(pb.RangeRequest.SortOrder.values())
_SORT_TARGETS: Final = frozenset(pb.RangeRequest.SortTarget.values())


def validate_range(request: pb.RangeRequest) -> Status | None:
    """Check the key and the sort options of a Range."""
    if not request.key:
        return EMPTY_KEY
    if request.sort_order not in _SORT_ORDERS or request.sort_target not in _SORT_TARGETS:
        return INVALID_SORT_OPTION
    return None


def validate_put(request: pb.PutRequest) -> Status | None:
    """Check the key of a Put, and that it has no value or lease that it asks to ignore."""
    if not request.key:
        return EMPTY_KEY
    if request.ignore_value and request.value:
        return VALUE_PROVIDED
    if request.ignore_lease and request.lease:
        return LEASE_PROVIDED
    return None


def validate_delete_range(request: pb.DeleteRangeRequest) -> Status | None:
    """Check the key of a DeleteRange."""
    return None if request.key else EMPTY_KEY


def validate_txn(request: pb.TxnRequest, max_txn_ops: int = MAX_TXN_OPS) -> Status | None:
    """Check the number and the form of a Txn's operations, and that no branch puts a key twice.

    Args:
        max_txn_ops: limit of compares, and of operations in a branch; a nested txn has what the
            levels above leave. The limit of all operations is not etcd's: without it a small
            request could cause millions of reads while entries are applied.
    """
    if _has_more_than(request, NESTED_FACTOR * max_txn_ops):
        return TOO_MANY_OPS
    error = _validate_operations(request, max_txn_ops)
    if error is not None:
        return error
    for branch in (request.success, request.failure):
        if _writes_of(branch) is None:
            return DUPLICATE_KEY
    return None


def _has_more_than(request: pb.TxnRequest, limit: int) -> bool:
    """Count compares and operations, including nested ones, but visit at most ``limit`` of them."""
    pending = [request]
    while pending:
        txn = pending.pop()
        limit -= len(txn.compare) + len(txn.success) + len(txn.failure)
        if limit < 0:
            return True
        operations = (*txn.success, *txn.failure)
        pending += [each.request_txn for each in operations if each.HasField("request_txn")]
    return False


def _validate_operations(request: pb.TxnRequest, budget: int) -> Status | None:
    size = max(len(request.compare), len(request.success), len(request.failure))
    if size > budget:
        return TOO_MANY_OPS
    if any(not compare.key for compare in request.compare):
        return EMPTY_KEY
    for operation in (*request.success, *request.failure):
        error = _validate_operation(operation, budget - size)
        if error is not None:
            return error
    return None


def _validate_operation(operation: pb.RequestOp, budget: int) -> Status | None:
    match operation.WhichOneof("request"):
        case "request_range":
            return validate_range(operation.request_range)
        case "request_put":
            return validate_put(operation.request_put)
        case "request_delete_range":
            return validate_delete_range(operation.request_delete_range)
        case "request_txn":
            return _validate_operations(operation.request_txn, budget)
    return KEY_NOT_FOUND


class _Intervals:
    """A union of key ranges."""

    def __init__(self) -> None:
        self._bounds: list[bytes] = []
        """Starts and ends in turn, ascending."""

    def add(self, start: bytes, end: bytes) -> None:
        if start < end:
            first, last = bisect_left(self._bounds, start), bisect_right(self._bounds, end)
            # An odd position is inside a range, whose bound stays.
            self._bounds[first:last] = ([] if first % 2 else [start]) + ([] if last % 2 else [end])

    def update(self, other: _Intervals) -> None:
        for start, end in zip(other._bounds[::2], other._bounds[1::2], strict=True):
            self.add(start, end)

    def contains_any(self, keys: Iterable[bytes]) -> bool:
        return bool(self._bounds) and any(bisect_right(self._bounds, key) % 2 for key in keys)


def _writes_of(operations: Sequence[pb.RequestOp]) -> tuple[set[bytes], _Intervals] | None:
    """Return the keys and ranges that a branch puts and deletes, or None if two of them overlap.

    A branch's own deletes conflict with all of its puts. Deletes of a nested txn conflict with the
    puts of this level and of later nested txns. The two branches of a nested txn do not conflict.
    As in etcd, a delete with range_end ``\\0`` conflicts with nothing.
    """
    deletes = _Intervals()
    own_puts, txns = [], []
    for operation in operations:
        match operation.WhichOneof("request"):
            case "request_put":
                own_puts.append(operation.request_put.key)
            case "request_delete_range":
                delete = operation.request_delete_range
                deletes.add(delete.key, delete.range_end or delete.key + b"\0")
            case "request_txn":
                txns.append(operation.request_txn)
    puts = set(own_puts)
    for nested in txns:
        success, failure = _writes_of(nested.success), _writes_of(nested.failure)
        if success is None or failure is None:
            return None
        keys = success[0] | failure[0]
        if not puts.isdisjoint(keys) or deletes.contains_any(keys):
            return None
        puts |= keys
        deletes.update(success[1])
        deletes.update(failure[1])
    if len(set(own_puts)) < len(own_puts) or deletes.contains_any(own_puts):
        return None
    return puts, deletes
