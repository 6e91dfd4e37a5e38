"""Hashes of the stored state.

A hash covers the replicated state and not the progress of one member's physical compaction: a
record that compaction removes is left out whether it still exists or not.
"""

from __future__ import annotations

import hashlib
from collections.abc import Generator, Iterator
from typing import Final

from consensus.runtime.checksums import crc32c, extend_crc32c
from kvstore.errors import Status
from kvstore.mvcc.backend import AUTH_KEY
from kvstore.mvcc.missing import FIRST_REVISION
from kvstore.mvcc.ranges import check_revision
from kvstore.mvcc.records import TOMBSTONE, Damaged, Record, decode_record, revision_of
from kvstore.mvcc.store import Store
from kvstore.mvcc.transactions import Table
from kvstore.pb.etcdserverpb_pb2 import HashKVResponse
from kvstore.pb.mvccpb_pb2 import KeyValue

EMPTY_HASH: Final = crc32c(b"key")
"""etcd's hash of a store without writes: that of the name of its bucket.

Other hashes do not start with it, because members of all releases must agree on them.
"""


def hash_kv_steps(store: Store, revision: int) -> Generator[None, None, HashKVResponse | Status]:
    """Answer HashKV: the CRC32C of all readable records up to a revision; 0 is the newest.

    If the database file is replaced, it starts again: the new file may lack compacted records.
    """
    while (error := check_revision(store, revision)) is None:
        response = yield from _hash_file_steps(store, revision)
        if response is not None:
            return response
    return error


def _hash_file_steps(store: Store, revision: int) -> Generator[None, None, HashKVResponse | None]:
    backend = store.backend
    revision = revision if revision > 0 else store.current_revision
    compact_revision = store.state.compact_revision
    digest = EMPTY_HASH if revision == FIRST_REVISION else 0
    with store.retain(store.compact_revision):
        for item in _readable_records(store, revision, compact_revision):
            if item is None:
                yield
                if store.backend is not backend:
                    return None
                continue
            name, record = item
            digest = extend_crc32c(digest, name)
            if record.flags & TOMBSTONE:
                digest = extend_crc32c(digest, b"t")
            digest = extend_crc32c(digest, record.payload)
    response = HashKVResponse(
        hash=digest, compact_revision=compact_revision, hash_revision=revision
    )
    response.header.revision = store.current_revision
    return response


def state_hash(store: Store) -> bytes:
    """Return the SHA-256 of the whole replicated state."""
    digest = hashlib.sha256()
    state = store.state
    digest.update(b"%d %d\n" % (state.revision, state.compact_revision))
    for item in _readable_records(store, state.revision, state.compact_revision):
        if item is not None:
            name, record = item
            digest.update(name + bytes((record.flags & TOMBSTONE,)) + record.payload)
    backend = store.backend
    for table in (backend.leases, backend.lease_keys, backend.alarms, backend.members):
        digest.update(b"\n")
        _hash_rows(digest, store, table)
    # Without users this adds nothing, so that releases without users have the same hash.
    digest.update(backend.get_meta(AUTH_KEY) or b"")
    _hash_rows(digest, store, backend.auth)
    return digest.digest()


def _hash_rows(digest: hashlib._Hash, store: Store, table: Table) -> None:
    for name, value in filter(None, store.rows(table)):
        digest.update(name + value)


def _readable_records(
    store: Store, revision: int, compact_revision: int
) -> Iterator[tuple[bytes, Record] | None]:
    """Yield (name, record) of each readable record up to ``revision``, and None for a pause."""
    for row in store.rows(store.backend.revisions):
        if row is None:
            yield None
            continue
        name, stored = row
        main, sub = revision_of(name)
        if main > revision:
            return
        record = decode_record(name, stored)
        if main > compact_revision or _is_kept(store, main, sub, record, compact_revision):
            yield name, record


def _is_kept(store: Store, main: int, sub: int, record: Record, compact_revision: int) -> bool:
    """Whether physical compaction keeps a record at or below the compact revision."""
    if record.flags & TOMBSTONE:
        return main == compact_revision
    if not store.state.compaction_pending:
        return True
    key = KeyValue.FromString(record.payload).key
    head = store.head(key)
    if head is None:
        raise Damaged("index", key, "missing")
    return store.revision_at(head, compact_revision) == (main, sub)
