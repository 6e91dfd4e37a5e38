"""The space quota: the cost of requests, counted as in etcd.

The RPC layer proposes a NOSPACE alarm instead of a request that exceeds the quota. Until the alarm
is disarmed, all members refuse to apply puts, lease grants, and txns with puts. Txns whose only
puts are in nested txns are refused before they are proposed.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from kvstore.mvcc.write_batch import WriteBatch
from kvstore.pb.etcdserverpb_pb2 import PutRequest, RequestOp, TxnRequest

DEFAULT_QUOTA_BYTES: Final = 2 * 2**30
"""The quota for ``--quota-backend-bytes=0``."""

PUT_OVERHEAD_BYTES: Final = 256
LEASE_BYTES: Final = 64


def put_cost(request: PutRequest) -> int:
    """Return the cost of a Put in bytes."""
    return PUT_OVERHEAD_BYTES + len(request.key) + len(request.value)


def batch_cost(batch: WriteBatch) -> int:
    """Return ``txn_cost`` for a batch."""
    sizes = [len(key) + len(value) for key, value, lease in batch.writes if lease is not None]
    return PUT_OVERHEAD_BYTES * len(sizes) + sum(sizes)


def txn_cost(request: TxnRequest, *, nested: bool = True) -> int:
    """Return the cost of the more expensive branch of a Txn in bytes.

    ``apply`` does not include nested txns, because the first release did not: all members must
    refuse the same commands during a NOSPACE alarm.
    """
    return max(_branch_cost(branch, nested) for branch in (request.success, request.failure))


def _branch_cost(operations: Sequence[RequestOp], nested: bool) -> int:
    cost = 0
    for operation in operations:
        if operation.HasField("request_put"):
            cost += put_cost(operation.request_put)
        elif nested and operation.HasField("request_txn"):
            cost += txn_cost(operation.request_txn)
    return cost
