"""Recognizes the transactions of bulk loads, which are validated and applied as a whole."""

from __future__ import annotations

from collections.abc import Sequence
from operator import attrgetter
from typing import Final, NamedTuple

from kvstore.mvcc.store import BATCH_CHANGES_MIN
from kvstore.pb.etcdserverpb_pb2 import TxnRequest

_put_of: Final = attrgetter("request_put")
_fields_of: Final = attrgetter("key", "value", "lease", "prev_kv", "ignore_value", "ignore_lease")


class PutBatch(NamedTuple):
    """Valid puts of different keys."""

    keys: Sequence[bytes]
    values: Sequence[bytes]
    leases: Sequence[int]


def as_put_batch(request: TxnRequest) -> PutBatch | None:
    """Return the puts of a txn that consists of several of them, without options; else None."""
    operations = request.success
    if len(operations) < BATCH_CHANGES_MIN or request.compare or request.failure:
        return None
    keys, values, leases, *options = zip(*map(_fields_of, map(_put_of, operations)), strict=True)
    # The key is also empty for an operation that is no put.
    if not all(keys) or any(map(any, options)) or len(set(keys)) < len(keys):
        return None
    return PutBatch(keys, values, leases)
