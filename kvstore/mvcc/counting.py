"""Counts the keys of a range at any readable revision.

``kvstore.mvcc.blocks`` has the count at the newest revision. For an older one, the creations and
deletions since then are taken back, or the range is scanned if that costs less. The count of the
keys after a page is cached, so that the following pages at its revision need neither.
"""

from __future__ import annotations

from collections.abc import Generator
from typing import Final

from kvstore.mvcc.missing import check_last_revision, check_next_revision
from kvstore.mvcc.records import PREVIOUS_TOMBSTONE, REVISION, TOMBSTONE, decode_record, revision_of
from kvstore.mvcc.store import Store
from kvstore.pb.mvccpb_pb2 import KeyValue

RECORD_COST: Final = 4
"""The number of heads that are scanned in the time that reading one small record takes."""
RECORD_BYTES_PER_COST: Final = 2048

CACHED_COUNTS_MAX: Final = 64
CACHED_KEY_BYTES_MAX: Final = 4096


def count_steps(
    store: Store, start: bytes, end: bytes | None, revision: int
) -> Generator[None, None, int]:
    """Count the keys in [start, end) at ``revision``, which the caller retains."""
    if revision == store.write_revision:
        return store.blocks.count(start, end)
    budget = store.blocks.estimate_heads(start, end)
    if (store.write_revision - revision) * RECORD_COST < budget:
        newest = store.blocks.count(start, end)
        growth = yield from _growth_steps(store, start, end, revision, budget)
        if growth is not None:
            return newest - growth
    total = 0
    for batch in store.head_batches(start, end, revision):
        if batch is None:
            yield
        else:
            total += len(store.record_names(*batch, revision))
    return total


def count_after_page_steps(
    store: Store, start: bytes, end: bytes | None, revision: int, page_end: bytes, page_keys: int
) -> Generator[None, None, int]:
    """Count the keys in [page_end, end), after a page of ``page_keys`` in [start, page_end)."""
    cache = store.page_counts
    cached = cache.pop((end, revision), None)
    if cached is not None and cached[0] <= start:
        previous_end, remaining = cached
        remaining -= page_keys
        if previous_end < start:  # Other members have served the pages in between.
            remaining -= yield from count_steps(store, previous_end, start, revision)
    else:
        remaining = yield from count_steps(store, page_end, end, revision)
    # The revision of an open write may still change.
    if revision <= store.current_revision and len(page_end + (end or b"")) <= CACHED_KEY_BYTES_MAX:
        cache[end, revision] = page_end, remaining
        if len(cache) > CACHED_COUNTS_MAX:
            del cache[next(iter(cache))]
    return remaining


def _growth_steps(
    store: Store, start: bytes, end: bytes | None, revision: int, budget: int
) -> Generator[None, None, int | None]:
    """Return creations minus deletions in a range after ``revision``; None beyond the budget."""
    newest = store.write_revision
    growth = 0
    expected = (revision, 1)
    for row in store.rows(store.backend.revisions, start=REVISION.pack(revision + 1, 0)):
        if row is None:
            yield
            continue
        name, stored = row
        main, sub = revision_of(name)
        check_next_revision(expected, (main, sub), revision)
        expected = (main, sub + 1)
        if main > newest:
            break
        budget -= RECORD_COST + len(stored) // RECORD_BYTES_PER_COST
        if budget < 0:
            return None
        record = decode_record(name, stored)
        if record.flags & (TOMBSTONE | PREVIOUS_TOMBSTONE) or not record.previous_main:
            key = KeyValue.FromString(record.payload).key
            if start <= key and (end is None or key < end):
                growth += -1 if record.flags & TOMBSTONE else 1
    check_last_revision(expected[0], newest, revision)
    return growth
