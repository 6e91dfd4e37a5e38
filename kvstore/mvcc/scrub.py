"""The scrub: checks all stored data for damage, in slices.

It verifies the checksum of each value, and what checksums cannot show: a lookup finds each name
that a scan returns; each head points to an existing record of its key; no revision is missing; the
key of each record is in the index, with this record or a later one; keys and leases refer to each
other; the blocks have the right numbers of keys.
"""

from __future__ import annotations

from collections.abc import Generator

from kvstore.mvcc.missing import OUT_OF_ORDER, check_last_revision, check_next_revision
from kvstore.mvcc.records import (
    TOMBSTONE,
    Damaged,
    decode_head,
    decode_record,
    lease_key_name,
    revision_of,
    verify_checksum,
)
from kvstore.mvcc.store import Store
from kvstore.pb.mvccpb_pb2 import KeyValue

Steps = Generator[None, None, int]


def scrub_steps(store: Store) -> Steps:
    """Check all stored values; return how many, or fewer if the database file is replaced."""
    backend = store.backend
    checked = 0
    for part in (_check_heads, _check_blocks, _check_records, _check_small_tables):
        checked += yield from part(store)
        if store.backend is not backend:
            break
    return checked


def _check_heads(store: Store) -> Steps:
    """Compare each head with a lookup, its newest record, and its lease."""
    backend = store.backend
    checked = 0
    for item in store.heads(b"\0", None):
        if item is None:
            yield
            if store.backend is not backend:
                return checked
            continue
        key, stored = item
        head = decode_head(key, stored)
        if store.head(key) != head:
            raise Damaged("index", key, OUT_OF_ORDER)
        record = store.record(head.main, head.sub)
        if KeyValue.FromString(record.payload).key != key:
            raise Damaged("index", key, "points to the record of another key")
        if head.lease:
            name = lease_key_name(head.lease, key)
            if backend.txn.get(name, None, backend.lease_keys) is None:
                raise Damaged("lease key", name, "missing")
        checked += 1
    return checked


def _check_blocks(store: Store) -> Steps:
    """Count the keys of each block. ``_check_small_tables`` reports the number of their rows."""
    start = store.blocks.verify(b"")
    while start is not None:
        yield
        start = store.blocks.verify(start)
    return 0


def _check_records(store: Store) -> Steps:
    """Check that no record is missing, and that the index has the key of each."""
    backend = store.backend
    checked = 0
    expected = (0, 0)
    for row in store.rows(backend.revisions):
        if row is None:
            yield
            if store.backend is not backend:
                return checked
            continue
        name, stored = row
        main, sub = revision_of(name)
        check_next_revision(expected, (main, sub), store.compact_revision)
        expected = (main, sub + 1)
        record = decode_record(name, stored)
        if main > store.compact_revision or not record.flags & TOMBSTONE:
            _check_indexed(store, KeyValue.FromString(record.payload).key, main, sub)
        checked += 1
    check_last_revision(expected[0], store.current_revision, store.compact_revision)
    return checked


def _check_indexed(store: Store, key: bytes, main: int, sub: int) -> None:
    """Check that the index has this record of a key, or a later one."""
    head = store.head(key)
    if head is None:
        raise Damaged("index", key, "missing")
    if (head.main, head.sub) < (main, sub):
        raise Damaged("index", key, "does not have the newest record")
    store.keyspace.verify_markers(store.backend.txn, key)


def _check_small_tables(store: Store) -> Steps:
    """Check all other tables."""
    backend = store.backend
    checked = 0
    for label, table in (
        ("lease", backend.leases),
        ("lease key", backend.lease_keys),
        ("alarm", backend.alarms),
        ("member", backend.members),
        ("auth", backend.auth),
        ("block", backend.blocks),
        ("meta", backend.meta),
    ):
        for row in store.rows(table):
            if row is None:
                yield
                if store.backend is not backend:
                    return checked
                continue
            name, stored = row
            body = verify_checksum(label, name, stored)
            if backend.txn.get(name, None, table) != stored:
                raise Damaged(label, name, OUT_OF_ORDER)
            if table is backend.lease_keys:
                head = store.head(body)
                if head is None or lease_key_name(head.lease, body) != name:
                    raise Damaged(label, name, "its key is not attached to this lease")
            checked += 1
    return checked
