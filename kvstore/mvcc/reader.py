"""Reads keys and history of the multi-version store. All methods raise ``Damaged``."""

from __future__ import annotations

import time
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from itertools import compress
from pathlib import Path
from typing import Final, cast

import lmdb

from kvstore.errors import COMPACTED, EtcdError
from kvstore.mvcc.backend import Backend, lmdb_errors, storage_error
from kvstore.mvcc.batches import read_payloads
from kvstore.mvcc.blocks import Blocks
from kvstore.mvcc.history_index import HistoryIndex
from kvstore.mvcc.keyspace import Keyspace
from kvstore.mvcc.missing import (
    OUT_OF_ORDER,
    verify_scan_start,
)
from kvstore.mvcc.records import (
    FLAGS,
    LINK,
    PREVIOUS_TOMBSTONE,
    REVISION,
    TOMBSTONE,
    Damaged,
    Head,
    Record,
    decode_head,
    decode_live_payload,
    decode_record,
    is_live,
    live_names,
    payload_of,
    skip_link,
    verify_checksum,
)
from kvstore.mvcc.state import StoreState
from kvstore.mvcc.steps import run_to_end as run_to_end
from kvstore.mvcc.transactions import Table
from kvstore.pb.fields import BytesField
from kvstore.pb.mvccpb_pb2 import Event, KeyValue

SlicedScan = Iterator[tuple[bytes, bytes] | None]
"""Yields (name, stored value) in order. None marks the end of a time slice.

Only then may the caller let other work run. The scan continues after the last name, whatever was
written meanwhile.
"""

HeadBatch = tuple[Sequence[bytes], Sequence[bytes]]
"""Ascending keys of the index and their encoded, verified heads."""

BATCH_HEADS_MAX: Final = 512
BATCH_RECORD_BYTES: Final = 2**20
"""Bytes of records after which ``payloads`` returns."""

RevisionEvents = tuple[int, list[Event]]

HISTORY_BYTES_MAX: Final = 4 * 2**20
"""Bytes of records after which ``history_steps`` ends at the next revision."""

HISTORY_REVISIONS_MAX: Final = 16_384
"""Revisions that ``history_steps`` searches; those of all watchers should fit into the index."""

LINKED_RECORDS_MAX: Final = 64
"""Changes of one key up to which following their links is faster than the history index."""

SLICE_S: Final = 0.002
"""Longest time that a sliced operation blocks the event loop."""

_PAIR: Final = BytesField(Event.KV_FIELD_NUMBER)
_DELETE: Final = Event(type=Event.DELETE).SerializeToString()


class StoreReader:
    """The reading methods of ``Store``, which sets these attributes."""

    path: Path
    backend: Backend
    keyspace: Keyspace
    state: StoreState
    blocks: Blocks
    _history: HistoryIndex
    _main: int
    _sub: int
    """The main revision of the open write, and the number of its changes."""

    @property
    def key_count(self) -> int:
        """The number of keys that exist at the newest revision."""
        return self.blocks.total()

    @property
    def current_revision(self) -> int:
        """The newest revision; 1 in an empty store."""
        return self.state.revision

    @property
    def compact_revision(self) -> int:
        """The oldest readable revision; 0 before the first compaction."""
        return max(self.state.compact_revision, 0)

    @property
    def write_revision(self) -> int:
        """The revision that a response in the write reports: the new one after the first change."""
        return self._main if self._sub else self.state.revision

    def head(self, key: bytes) -> Head | None:
        """Return the index entry of ``key``; its newest record may be a tombstone."""
        raw = self.keyspace.get(self.backend.txn, key)
        return None if raw is None else decode_head(key, raw)

    def encoded_head(self, key: bytes) -> bytes | None:
        """Return ``head`` as it is stored, verified."""
        head = self.keyspace.get(self.backend.txn, key)
        if head is not None:
            verify_checksum("index", key, head)
        return head

    def record(self, main: int, sub: int) -> Record:
        """Return a record that must exist."""
        name = REVISION.pack(main, sub)
        stored = self.backend.txn.get(name, None, self.backend.revisions)
        if stored is None:
            raise Damaged("revision", name, "missing")
        return decode_record(name, stored)

    def payload(self, main: int, sub: int) -> bytes:
        """Return the marshalled KeyValue of a record that must exist and be no tombstone."""
        return self.named_payload(REVISION.pack(main, sub))

    def named_payload(self, name: bytes) -> bytes:
        """Return ``payload`` for the name of a record."""
        stored = self.backend.txn.get(name, None, self.backend.revisions)
        if stored is None:
            raise Damaged("revision", name, "missing")
        return decode_live_payload(name, stored)

    def payloads(self, names: Sequence[bytes]) -> list[bytes]:
        """Return ``payload`` of the first of some records: of all, unless they are large."""
        with self.backend.txn.cursor(db=self.backend.revisions) as cursor:
            return read_payloads(cursor, names, BATCH_RECORD_BYTES)

    def record_names(
        self, keys: Sequence[bytes], heads: Sequence[bytes], revision: int
    ) -> list[bytes]:
        """Return the names of the records that a batch of keys has at a readable revision."""
        names = live_names(heads, REVISION.pack(revision + 1, 0))
        if all(names):
            return cast(list[bytes], names)
        for at in [at for at, name in enumerate(names) if name is None]:
            found = self.revision_at(decode_head(keys[at], heads[at]), revision)
            names[at] = b"" if found is None else REVISION.pack(*found)
        return list(filter(None, names))

    def revision_at(self, head: Head, revision: int) -> tuple[int, int] | None:
        """Return (main, sub) of a key's record at a readable revision, or None if there is none."""
        if head.main <= revision:
            return None if head.flags & TOMBSTONE else (head.main, head.sub)
        level = len(head.links) // REVISION.size
        links = head.links
        record: Record | None = None
        while level:
            far_main, far_sub = skip_link(links, level)
            if far_main > revision:
                record = self.record(far_main, far_sub)
                links = record.links
            else:
                level -= 1
        if record is None:
            record = self.record(head.main, head.sub)
        while record.previous_main > revision:
            record = self.record(record.previous_main, record.previous_sub)
        if not record.previous_main or record.flags & PREVIOUS_TOMBSTONE:
            return None
        return record.previous_main, record.previous_sub

    def payload_at(self, head: Head, revision: int) -> bytes | None:
        """Return the marshalled KeyValue of the record that ``revision_at`` finds."""
        found = self.revision_at(head, revision)
        return None if found is None else self.payload(*found)

    def history(
        self, from_revision: int, key: bytes, range_end: bytes, max_revisions: int, to_revision: int
    ) -> tuple[list[RevisionEvents], int]:
        """Return the result of ``history_steps`` without pauses, with decoded events."""
        found, end = run_to_end(
            self.history_steps(from_revision, key, range_end, max_revisions, to_revision)
        )
        return [(main, [*map(Event.FromString, events)]) for main, events in found], end

    def history_steps(
        self, from_revision: int, key: bytes, range_end: bytes, max_revisions: int, to_revision: int
    ) -> Generator[None, None, tuple[list[tuple[int, list[bytes]]], int]]:
        """Return the marshalled events of a key range in [from_revision, to_revision].

        They are grouped by revision, without ``prev_kv``, and followed by the revision to continue
        from: a read ends after ``max_revisions`` touched revisions, ``HISTORY_REVISIONS_MAX`` or
        ``HISTORY_BYTES_MAX``, but never within a revision. The caller must not continue after a
        pause in which ``from_revision`` was compacted.
        """
        if from_revision < self.compact_revision:
            raise EtcdError(COMPACTED)
        to_revision = min(
            to_revision, from_revision + HISTORY_REVISIONS_MAX - 1, self.state.revision
        )
        start, end = REVISION.pack(from_revision, 0), REVISION.pack(to_revision + 1, 0)
        key_end = scan_end(range_end) if range_end else key + b"\0"
        found: list[tuple[int, list[bytes]]] = []
        size = 0
        deadline = time.perf_counter() + SLICE_S
        with lmdb_errors(self.path):
            linked = None if range_end else self._linked_records(key, start, end)
            records: Iterable[tuple[int, bytes]]
            while start < end:
                if time.perf_counter() > deadline:
                    yield
                    deadline = time.perf_counter() + SLICE_S
                if linked is None:
                    names, start = self._history.find(self.state, start, end, key, key_end)
                    records = self._history_records(names)
                else:
                    records, start = linked, end
                for main, record in records:
                    if not found or found[-1][0] != main:
                        if size > HISTORY_BYTES_MAX or len(found) == max_revisions:
                            return found, main
                        found.append((main, []))
                    size += len(record)
                    found[-1][1].append(_marshalled_event(record))
        return found, to_revision + 1

    def _linked_records(
        self, key: bytes, start: bytes, end: bytes
    ) -> list[tuple[int, bytes]] | None:
        """Return ``_history_records`` of one key in [start, end); None if the index is needed."""
        head = self.encoded_head(key)
        name = b"" if head is None else head[LINK]
        get, table = self.backend.txn.get, self.backend.revisions
        found: list[tuple[int, bytes]] = []
        size = 0
        for _ in range(LINKED_RECORDS_MAX):
            if name < start:
                return found[::-1]
            stored = get(name, None, table)
            if stored is None or size > BATCH_RECORD_BYTES:
                break
            size += len(verify_checksum("revision", name, stored))
            if name < end:
                found.append((REVISION.unpack(name)[0], stored))
            name = stored[LINK]
        return None

    def _history_records(self, names: list[bytes]) -> Iterator[tuple[int, bytes]]:
        """Yield the main revision and the record of each name, unless compaction removed it."""
        for name in names:
            main, _ = REVISION.unpack(name)
            stored = self.backend.txn.get(name, None, self.backend.revisions)
            if stored is not None:
                verify_checksum("revision", name, stored)
                yield main, stored
            elif main > self.compact_revision:
                raise Damaged("revision", name, "missing")

    def get_at(self, key: bytes, revision: int) -> KeyValue | None:
        """Return ``key`` at ``revision``; None if it did not exist or the revision is compacted."""
        if revision < max(self.state.compact_revision, 1):
            return None
        try:  # faster than ``lmdb_errors``
            head = self.encoded_head(key)
            payload = None if head is None else self._payload_of_head(key, head, revision)
        except lmdb.Error as error:
            raise storage_error(self.path, error) from error
        return None if payload is None else KeyValue.FromString(payload)

    def _payload_of_head(self, key: bytes, head: bytes, revision: int) -> bytes | None:
        """Do ``payload_at``; faster for the value before the newest one, which watchers want."""
        name = head[LINK]
        if name == REVISION.pack(revision + 1, 0):
            stored = self.backend.txn.get(name, None, self.backend.revisions)
            if stored is not None and not stored[FLAGS] & PREVIOUS_TOMBSTONE:
                verify_checksum("revision", name, stored)
                if any(previous := stored[LINK]):
                    return self.named_payload(previous)
        return self.payload_at(decode_head(key, head), revision)

    def rows(self, table: Table, prefix: bytes = b"", start: bytes = b"\0") -> SlicedScan:
        """Scan the rows of a table whose names have a prefix, from ``start`` on."""
        table_name = next(name for name, each in self.backend.tables.items() if each is table)

        def scan(start: bytes) -> Iterator[tuple[bytes, bytes]]:
            table = self.backend.tables[table_name]  # The file may be replaced in a pause.
            verify_scan_start(self.backend.txn, table, "LMDB", start)
            with self.backend.txn.cursor(db=table) as cursor:
                if not cursor.set_range(start):
                    return
                for name, value in cursor:
                    if name < start:
                        raise Damaged("LMDB", name, OUT_OF_ORDER)
                    if not name.startswith(prefix):
                        return
                    yield name, value
                    start = name + b"\0"

        return _in_slices(scan, max(prefix, start))

    def heads(self, start: bytes, end: bytes | None) -> SlicedScan:
        """Scan the encoded heads of the keys in [start, end), including deleted keys."""
        return _in_slices(lambda at: self.keyspace.scan(self.backend.txn, at, end), start)

    def head_batches(
        self, start: bytes, end: bytes | None, revision: int | None, size: int = BATCH_HEADS_MAX
    ) -> Iterator[HeadBatch | None]:
        """Scan [start, end) in batches; keys that do not exist at ``revision`` may be omitted.

        ``revision`` None is always the newest; ``size`` is that of the first batch. A None among
        the batches marks the end of a time slice. The caller may write and pause after any batch.
        """
        deadline = time.perf_counter() + SLICE_S
        while True:
            if revision is None or revision == self.write_revision:
                start = self.blocks.skip_deleted(start, end)
            size = min(size, BATCH_HEADS_MAX)
            keys, heads, following = self.keyspace.batch(self.backend.txn, start, end, size)
            if keys:
                yield keys, heads
            if following is None:
                return
            start, size = following, 4 * size
            if time.perf_counter() > deadline:
                yield None
                deadline = time.perf_counter() + SLICE_S

    def live_batches(self, start: bytes, end: bytes | None) -> Iterator[HeadBatch]:
        """Yield the existing keys of [start, end); batches may be empty."""
        for keys, heads in filter(None, self.head_batches(start, end, None)):
            live = [not head[FLAGS] & TOMBSTONE for head in heads]
            yield list(compress(keys, live)), list(compress(heads, live))

    def live_head(self, key: bytes) -> bytes | None:
        """Return the encoded and verified head of a key, if the key exists."""
        head = self.encoded_head(key)
        return head if head is not None and is_live(head) else None

    def live_keys(self, key: bytes, range_end: bytes) -> list[tuple[bytes, Head]]:
        """Return the existing keys of a range, without pauses; ``range_end`` as in etcd."""
        if not range_end:
            head = self.head(key)
            return [] if head is None or head.flags & TOMBSTONE else [(key, head)]
        return [
            (name, head)
            for name, raw in self.keyspace.scan(self.backend.txn, key, scan_end(range_end))
            if not (head := decode_head(name, raw)).flags & TOMBSTONE
        ]


def _in_slices(scan: Callable[[bytes], Iterator[tuple[bytes, bytes]]], start: bytes) -> SlicedScan:
    """Run ``scan(start)`` in slices of ``SLICE_S``."""
    while True:
        deadline = time.perf_counter() + SLICE_S
        for row in scan(start):
            yield row
            if time.perf_counter() > deadline:
                start = row[0] + b"\0"
                break
        else:
            return
        yield None


def event_of(record: bytes) -> Event:
    """Return the event of a verified record."""
    return Event.FromString(_marshalled_event(record))


def _marshalled_event(record: bytes) -> bytes:
    kind, payload = _DELETE if record[FLAGS] & TOMBSTONE else b"", payload_of(record)
    return kind + _PAIR[len(payload)] + payload


def scan_end(range_end: bytes) -> bytes | None:
    """Return the end of a scan for etcd's ``range_end`` of a range: ``\\0`` is the last key."""
    return None if range_end == b"\0" else range_end
