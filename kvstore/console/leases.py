"""Lists leases, and the locks and elections that use them."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from operator import attrgetter
from typing import Final

from kvstore.console.arguments import UINT64, Arguments, Json, KeyRange, encode
from kvstore.console.calls import UserCalls
from kvstore.console.scan import Scan
from kvstore.errors import PERMISSION_DENIED, EtcdError
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.mvccpb_pb2 import KeyValue

PAGE_LEASES: Final = 50
LISTED_KEYS_MAX: Final = 50
"""Keys that are listed for one lease or lock."""
LOCKS_MAX: Final = 200
LOCK_LEASES_MAX: Final = 1000
"""Up to this number of leases, locks are found through them and not by reading all keys."""
LOCK_SCAN_S: Final = 2.0


async def leases(calls: UserCalls, arguments: Arguments) -> Json:
    """Return the lease "id", or else page number "page" of all leases."""
    wanted = arguments.number("id")
    ids = [wanted] if wanted else await _lease_ids(calls)
    pages = max(1, -(-len(ids) // PAGE_LEASES))
    page = min(arguments.number("page", UINT64), pages - 1)
    listed = [
        {
            "id": str(lease.ID),
            "ttl": lease.TTL,
            "granted": lease.grantedTTL,
            "count": len(lease.keys),
            "keys": [encode(key) for key in lease.keys[:LISTED_KEYS_MAX]],
        }
        for lease in await _details(calls, ids[page * PAGE_LEASES :][:PAGE_LEASES])
    ]
    return {"leases": listed, "total": len(ids), "page": page, "pages": pages}


async def locks(calls: UserCalls, arguments: Arguments) -> Json:
    """Return the locks with "prefix" in "ranges"; the first key of each queue holds the lock."""
    ranges = await _lock_keys(calls, arguments.data("prefix"))
    scan = Scan(calls, arguments.ranges() if ranges is None else ranges, duration_s=LOCK_SCAN_S)
    queues: dict[bytes, list[KeyValue]] = defaultdict(list)
    name = b""
    while scan.active and len(queues) <= LOCKS_MAX:
        for pair in await scan.read():
            name = pair.key.rpartition(b"/")[0]
            if _is_lock_key(pair.key, pair.lease):
                queues[name].append(pair)
    if scan.next_key is not None:
        queues.pop(name, None)  # Its holder may be among the keys that were not read.
    return {
        "locks": [_lock(name, queues[name]) for name in sorted(queues)[:LOCKS_MAX]],
        "complete": scan.next_key is None and len(queues) <= LOCKS_MAX,
    }


def _lock(name: bytes, pairs: list[KeyValue]) -> Json:
    queue = [
        {"key": encode(pair.key), "lease": str(pair.lease), "revision": pair.create_revision}
        for pair in sorted(pairs, key=attrgetter("create_revision"))[:LISTED_KEYS_MAX]
    ]
    return {"name": encode(name), "waiters": len(pairs) - 1, "queue": queue}


def _is_lock_key(key: bytes, lease: int) -> bool:
    return lease != 0 and key.endswith(b"/%x" % lease)


async def _lock_keys(calls: UserCalls, prefix: bytes) -> list[KeyRange] | None:
    """Return the keys of locks; None if the leases are too many or the user may not list them."""
    try:
        ids = await _lease_ids(calls)
        if len(ids) > LOCK_LEASES_MAX:
            return None
        return sorted(
            (key, b"")
            for lease in await _details(calls, ids)
            for key in lease.keys
            if key.startswith(prefix) and _is_lock_key(key, lease.ID)
        )
    except EtcdError as error:
        if error.status != PERMISSION_DENIED:
            raise
        return None


async def _lease_ids(calls: UserCalls) -> list[int]:
    return sorted(lease.ID for lease in (await calls.unary("Lease/LeaseLeases")).leases)


async def _details(calls: UserCalls, ids: Sequence[int]) -> list[pb.LeaseTimeToLiveResponse]:
    """Return times and keys of those leases that still exist."""
    found = []
    for start in range(0, len(ids), PAGE_LEASES):
        batch = ids[start : start + PAGE_LEASES]
        found += await asyncio.gather(
            *(calls.unary("Lease/LeaseTimeToLive", ID=id, keys=True) for id in batch)
        )
    return [lease for lease in found if lease.grantedTTL]
