"""Recognizes the transactions of bulk loads, which are validated and applied as a whole."""

from __future__ import annotations

from collections.abc import Sequence
from operator import attrgetter
from typing import Final, NamedTuple

from kvstore.mvcc.speedups import accelerated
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
    if len(request.success) < BATCH_CHANGES_MIN or request.compare or request.failure:
        return None
    puts = plain_puts(request)
    return None if puts is None or len(set(puts[0])) < len(puts[0]) else PutBatch(*puts)


@accelerated
def plain_puts(request: TxnRequest, /) -> tuple[list[bytes], list[bytes], list[int]] | None:
    """Return the keys, values and leases of ``success`` if it has only puts without options."""
    fields = map(_fields_of, map(_put_of, request.success))
    keys, values, leases, *options = map(list, zip(*fields, strict=True))
    # The key is also empty for an operation that is no put.
    return (keys, values, leases) if all(keys) and not any(map(any, options)) else None
