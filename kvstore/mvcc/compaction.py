"""Physical compaction: the removal, in slices, of records that no readable revision shows.

At compact revision C the newest record of each key at or below C stays. A tombstone below C is
removed; one at C stays until the next compaction, as in etcd since 3.5.16, so that a watch from C
sees it. One scan from the last compact revision to C suffices: each record that it reads replaces
the previous one of its key.

The progress of the scan is stored, so that it continues after a restart. It is not replicated
state: members give the same answers wherever they are in it.
"""

from __future__ import annotations

import time
from itertools import islice
from typing import Final

from kvstore.mvcc.records import (
    PREVIOUS_TOMBSTONE,
    REVISION,
    TOMBSTONE,
    Damaged,
    decode_record,
    revision_of,
)
from kvstore.mvcc.store import SLICE_S, Store
from kvstore.pb.mvccpb_pb2 import KeyValue

BATCH_RECORDS: Final = 64
"""Records read before the ones that they replace are removed."""


def compact_slice(store: Store) -> None:
    """Run a pending compaction for one slice of time, unless a sliced read is in progress."""
    deadline = time.perf_counter() + SLICE_S
    if not store.compaction_pauses:
        while store.state.compaction_pending and time.perf_counter() < deadline:
            _compact_batch(store)


def _compact_batch(store: Store) -> None:
    state = store.state
    backend = store.backend
    start = REVISION.pack(state.compaction_main, state.compaction_sub)
    with backend.txn.cursor(db=backend.revisions) as cursor:
        found = list(islice(cursor.iternext(), BATCH_RECORDS)) if cursor.set_range(start) else []
    for name, stored in found:
        main, sub = revision_of(name)
        if main > state.compact_revision:
            state.compaction_pending = False
            break
        record = decode_record(name, stored)
        if record.previous_main and not record.flags & PREVIOUS_TOMBSTONE:
            store.remove_record(REVISION.pack(record.previous_main, record.previous_sub))
        if record.flags & TOMBSTONE and main < state.compact_revision:
            _remove_tombstone(store, name, KeyValue.FromString(record.payload).key)
        state.compaction_main, state.compaction_sub = main, sub + 1
    if len(found) < BATCH_RECORDS:
        state.compaction_pending = False
    store.mark_dirty()


def _remove_tombstone(store: Store, name: bytes, key: bytes) -> None:
    """Remove a tombstone, and its key from the index unless the key was written again."""
    store.remove_record(name)
    head = store.head(key)
    if head is None:
        raise Damaged("index", key, "missing")
    if REVISION.pack(head.main, head.sub) == name:
        store.keyspace.delete(store.backend.txn, key)
        store.blocks.compacted(key)
