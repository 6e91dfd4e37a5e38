"""The multi-version store: reads and writes keys at revisions.

A *write* is the effect of one command. It has one main revision, and each change in it has a sub
revision. ``begin_write`` starts it; ``put`` and ``delete`` add changes, which reads see at once;
``end_write`` makes the revision current and passes its events to the watch sink. A write of
very many keys runs in ``write_in_slices``.

The same log entries produce the same bytes of every ``KeyValue`` on every member. The progress of
physical compaction may differ between members and changes no answer.

All methods that read or write the file raise ``Damaged`` if they find damage.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import contextmanager
from itertools import compress
from pathlib import Path
from typing import Final, NamedTuple, TypeVar

import attrs
import lmdb

from consensus.errors import StorageError
from consensus.storage.durable import sync_directory
from consensus.types import Entry, Position
from kvstore.errors import COMPACTED, FUTURE_REVISION, EtcdError, Status
from kvstore.mvcc.backend import Backend, lmdb_errors
from kvstore.mvcc.blocks import Blocks
from kvstore.mvcc.history_index import HistoryIndex
from kvstore.mvcc.keyspace import Keyspace, Table
from kvstore.mvcc.missing import (
    OUT_OF_ORDER,
    verify_scan_start,
)
from kvstore.mvcc.records import (
    PREVIOUS_TOMBSTONE,
    REVISION,
    SKIP_INTERVAL,
    TOMBSTONE,
    Damaged,
    Head,
    Record,
    add_checksum,
    advance_skip_links,
    count_live,
    decode_head,
    decode_live_payload,
    decode_record,
    encode_head,
    encode_record,
    encode_tombstone,
    is_live,
    live_payloads,
    newest_names,
    skip_link,
    verify_checksum,
)
from kvstore.mvcc.sink import StagedEvents, WatchSink
from kvstore.mvcc.state import STATE_KEY, StoreState
from kvstore.pb.command_pb2 import MemberAttributes
from kvstore.pb.fields import BytesField
from kvstore.pb.mvccpb_pb2 import Event, KeyValue

Result = TypeVar("Result")

SlicedScan = Iterator[tuple[bytes, bytes] | None]
"""Yields (name, stored value) in order. None marks the end of a time slice.

Only then may the caller let other work run. The scan continues after the last name, whatever was
written meanwhile.
"""

HeadBatch = tuple[Sequence[bytes], Sequence[bytes]]
"""Ascending keys of the index and their encoded, verified heads."""

BATCH_DELETES_MIN: Final = 4
BATCH_HEADS_MAX: Final = 512
BATCH_RECORD_BYTES: Final = 2**20
"""Bytes of records after which ``Store.payloads`` returns."""

RevisionEvents = tuple[int, list[Event]]

HISTORY_BYTES_MAX: Final = 4 * 2**20
"""Bytes of records after which ``Store.history_steps`` ends at the next revision."""

SLICE_S: Final = 0.002
"""Longest time that a sliced operation blocks the event loop."""
WRITE_SLICE_S: Final = 0.005
"""The same for a write; it is longer, because all later commands wait for the write."""


_KEY: Final = BytesField(KeyValue.KEY_FIELD_NUMBER)
_PAIR: Final = BytesField(Event.KV_FIELD_NUMBER)
_DELETE: Final = Event(type=Event.DELETE).SerializeToString()


class _View(NamedTuple):
    """The fields of a store that differ for a sliced write and for the readers in its pauses."""

    txn: lmdb.Transaction[bytes]
    state: StoreState
    blocks: Blocks
    main: int = 0
    sub: int = 0
    dirty: bool = False


@attrs.define(slots=True)
class Operations:
    """Numbers of operations that this process applied, including those in transactions."""

    puts: int = 0
    deletes: int = 0
    ranges: int = 0
    txns: int = 0
    """Transactions with more than one operation, the only ones that etcd counts."""


class Store:
    """The multi-version store in the LMDB file ``path``."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.watch_sink: WatchSink | None = None
        self.snapshots = 0
        """Number of snapshots that still read the file."""
        self.operations = Operations()
        self.compaction_pauses = 0
        """Number of sliced reads in progress that need compacted records."""
        self._main = 0
        self._staged: StagedEvents | None = None
        self._open()

    def _open(self) -> None:
        self.backend = Backend(self.path)
        self.keyspace = Keyspace(self.backend.index, self.backend.long)
        try:
            self._load()
        except BaseException:
            self.backend.close()
            raise

    def _load(self) -> None:
        """Load the state of the last commit."""
        self.state = StoreState.decode(self.backend.get_meta(STATE_KEY))
        self.uncommitted = 0
        """Records written or removed since the last commit."""
        self.dirty = False
        """Whether there are changes since the last commit."""
        self.written_bytes = 0
        """Bytes of records written since the last ``_load``."""
        self._sub = 0
        self._events: list[Event] = []
        self.page_counts: dict[tuple[bytes | None, int], tuple[bytes, int]] = {}
        """By end of a range and revision: the end of its last page, and the keys after that."""
        self._history = HistoryIndex(self.backend)
        self.blocks = Blocks(self.backend)
        with lmdb_errors(self.path):
            if not self.blocks.load(self.state.revision):
                for _ in self.blocks.build_steps(self.state.revision):
                    pass
                self.backend.commit()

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

    # -- writing ---------------------------------------------------------------------------------

    def begin_write(self) -> None:
        """Start the write of one command."""
        self._main = self.state.revision + 1

    @property
    def write_revision(self) -> int:
        """The revision that a response in the write reports: the new one after the first change."""
        return self._main if self._sub else self.state.revision

    def end_write(self) -> int:
        """Complete the write; return the current revision."""
        if self._sub:
            self.state.revision = self._main
            events = self._events
            self._events = []
            self._sub = 0
            if self._staged is not None:
                self._staged.add(self._main, events)
            elif self.watch_sink is not None:
                self.watch_sink.notify(self._main, events)
        return self.state.revision

    def write_in_slices(
        self, steps: Generator[None, None, Result]
    ) -> Generator[None, None, Result]:
        """Commit, and run the steps of a large write with a pause after each slice of time.

        In a pause the store is read-only and shows the state before the write, through an LMDB
        read transaction. If the write does not complete, the caller must ``abort``.
        """
        self.commit()
        before = _View(self.backend.env.begin(), attrs.evolve(self.state), self.blocks.copy())
        staged = self._staged = None if self.watch_sink is None else self.watch_sink.stage()
        self.snapshots += 1
        self.compaction_pauses += 1
        try:
            while True:
                deadline = time.perf_counter() + WRITE_SLICE_S
                self._write_step(steps)
                while time.perf_counter() < deadline:
                    self._write_step(steps)
                writing = self._switch(before)
                try:
                    yield
                finally:
                    self._switch(writing)
        except StopIteration as done:
            result: Result = done.value
        finally:
            steps.close()
            before.txn.abort()
            self._staged = None
            self.snapshots -= 1
            self.compaction_pauses -= 1
        if staged is not None:
            staged.publish()
        return result

    def _write_step(self, steps: Iterator[None]) -> None:
        next(steps)
        if self._staged is not None and self._events:
            self._staged.add(self._main, self._events)
            self._events = []

    def _switch(self, view: _View) -> _View:
        """Continue with another view; return the current one."""
        current = _View(
            self.backend.txn, self.state, self.blocks, self._main, self._sub, self.dirty
        )
        self.backend.txn, self.state, self.blocks, self._main, self._sub, self.dirty = view
        return current

    def head(self, key: bytes) -> Head | None:
        """Return the index entry of ``key``; its newest record may be a tombstone."""
        raw = self.keyspace.get(self.backend.txn, key)
        return None if raw is None else decode_head(key, raw)

    def put(self, key: bytes, value: bytes, lease: int, head: Head | None) -> None:
        """Write one key; ``head`` is its current ``self.head(key)``."""
        main = self._main
        if head is None:
            create = main
            version = depth = 1
            flags = previous_main = previous_sub = 0
            links = b""
        else:
            flags, previous_main, previous_sub, create, version, _, depth, links = head
            depth += 1
            if flags & TOMBSTONE:
                create, version, flags = main, 1, PREVIOUS_TOMBSTONE
            else:
                version += 1
        event = Event()
        pair = event.kv
        pair.key = key
        pair.create_revision = create
        pair.mod_revision = main
        pair.version = version
        pair.value = value
        if lease:
            pair.lease = lease
        name = REVISION.pack(main, self._sub)
        own = b""
        if not depth % SKIP_INTERVAL:
            own, links = advance_skip_links(links, depth, name)
        self._append(
            name,
            encode_record(name, flags, previous_main, previous_sub, own, pair.SerializeToString()),
            key,
            encode_head(key, 0, name, create, version, lease, depth, links),
            event,
        )
        if version == 1:
            self.blocks.add(key, head is None, 1)

    def delete(self, key: bytes, head: bytes) -> None:
        """Write the tombstone of a live key, given its encoded and verified head."""
        event = Event.FromString(_DELETE)
        pair = event.kv
        pair.key = key
        pair.mod_revision = self._main
        name = REVISION.pack(self._main, self._sub)
        record, head = encode_tombstone(key, head, name, pair.SerializeToString())
        self._append(name, record, key, head, event)
        self.blocks.add(key, 0, -1)

    def delete_batch(self, keys: Sequence[bytes], heads: Sequence[bytes]) -> None:
        """Write the tombstones of a batch of live keys."""
        if len(keys) < BATCH_DELETES_MIN:
            for key, head in zip(keys, heads, strict=True):
                self.delete(key, head)
            return
        backend, main = self.backend, self._main
        revision_field = KeyValue(mod_revision=main).SerializeToString()
        payloads = [_KEY[len(key)] + key + revision_field for key in keys]
        names = [REVISION.pack(main, self._sub + number) for number in range(len(keys))]
        records, new_heads = zip(*map(encode_tombstone, keys, heads, names, payloads), strict=True)
        with backend.txn.cursor(db=backend.revisions) as cursor:
            _, added = cursor.putmulti(zip(names, records, strict=True), append=True)
        if added != len(keys):
            raise Damaged("revision", names[0], "this record or a later one exists already")
        self.keyspace.put_all(backend.txn, keys, new_heads)
        self.blocks.deleted(keys)
        self._sub += added
        self.uncommitted += added
        self.written_bytes += sum(map(len, records))
        if self.watch_sink is not None:
            self._events += [_event(TOMBSTONE, payload) for payload in payloads]

    def import_record(self, pair: KeyValue, sub: int, head: Head | None) -> None:
        """Append a record of another store, with its revisions; version 0 is a tombstone.

        ``head`` is as for ``put``. The record's revision becomes the current one.
        """
        new_head, existed = head is None, head is not None and not head.flags & TOMBSTONE
        head = head or Head(0, 0, 0, 0, 0, 0, 0, b"")
        key, depth = pair.key, head.depth + 1
        name = REVISION.pack(pair.mod_revision, sub)
        own, links = advance_skip_links(head.links, depth, name)
        kind = 0 if pair.version else TOMBSTONE
        flags = kind | (PREVIOUS_TOMBSTONE if head.flags & TOMBSTONE else 0)
        self.begin_write()
        self._main = pair.mod_revision
        self._append(
            name,
            encode_record(name, flags, head.main, head.sub, own, pair.SerializeToString()),
            key,
            encode_head(
                key, kind, name, pair.create_revision, pair.version, pair.lease, depth, links
            ),
            Event(type=Event.DELETE if kind else Event.PUT, kv=pair),
        )
        self.blocks.add(key, heads=new_head, live=(not kind) - existed)
        self.end_write()
        self.dirty = True

    def _append(self, name: bytes, record: bytes, key: bytes, head: bytes, event: Event) -> None:
        """Write a record at the next sub revision, and the new head of its key."""
        txn = self.backend.txn
        if not txn.put(name, record, append=True, db=self.backend.revisions):
            raise Damaged("revision", name, "this record or a later one exists already")
        self.keyspace.put(txn, key, head)
        self._sub += 1
        self.uncommitted += 1
        self.written_bytes += len(record)
        if self.watch_sink is not None:
            self._events.append(event)

    # -- reading ---------------------------------------------------------------------------------

    def record(self, main: int, sub: int) -> Record:
        """Return a record that must exist."""
        name = REVISION.pack(main, sub)
        stored = self.backend.txn.get(name, None, self.backend.revisions)
        if stored is None:
            raise Damaged("revision", name, "missing")
        return decode_record(name, stored)

    def payload(self, main: int, sub: int) -> bytes:
        """Return the marshalled KeyValue of a record that must exist and be no tombstone."""
        name = REVISION.pack(main, sub)
        stored = self.backend.txn.get(name, None, self.backend.revisions)
        if stored is None:
            raise Damaged("revision", name, "missing")
        return decode_live_payload(name, stored)

    def payloads(self, names: Sequence[bytes]) -> list[bytes]:
        """Return ``payload`` of the first of some records: of all, unless they are large."""
        records: list[bytes] = []
        size = 0
        with self.backend.txn.cursor(db=self.backend.revisions) as cursor:
            for stored in map(cursor.get, names):
                if stored is None:
                    raise Damaged("revision", names[len(records)], "missing")
                records.append(stored)
                size += len(stored)
                if size > BATCH_RECORD_BYTES:
                    break
        return live_payloads(names[: len(records)], records)

    def record_names(
        self, keys: Sequence[bytes], heads: Sequence[bytes], revision: int
    ) -> list[bytes]:
        """Return the names of the records that a batch of keys has at a readable revision."""
        names = newest_names(heads)
        later = REVISION.pack(revision + 1, 0)
        changed = []
        if revision < self.write_revision:
            changed = [at for at, name in enumerate(names) if name >= later]
        if count_live(heads) < len(heads):
            names = [
                name if is_live(head) else b"" for name, head in zip(names, heads, strict=True)
            ]
        for at in changed:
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
        """Return the result of ``history_steps`` without pauses."""
        return run_to_end(
            self.history_steps(from_revision, key, range_end, max_revisions, to_revision)
        )

    def history_steps(
        self, from_revision: int, key: bytes, range_end: bytes, max_revisions: int, to_revision: int
    ) -> Generator[None, None, tuple[list[RevisionEvents], int]]:
        """Return the events of revisions in [from_revision, to_revision] that touch a key range.

        They are grouped by revision, without ``prev_kv``, and followed by the revision to continue
        from: a read ends after ``max_revisions`` revisions, touched or not, or after
        ``HISTORY_BYTES_MAX``, but never within a revision. The caller must not continue after a
        pause in which ``from_revision`` was compacted.
        """
        if from_revision < self.compact_revision:
            raise EtcdError(COMPACTED)
        to_revision = min(to_revision, from_revision + max_revisions - 1, self.state.revision)
        start, end = REVISION.pack(from_revision, 0), REVISION.pack(to_revision + 1, 0)
        key_end = scan_end(range_end) if range_end else key + b"\0"
        found: list[RevisionEvents] = []
        size = 0
        deadline = time.perf_counter() + SLICE_S
        with lmdb_errors(self.path):
            while start < end:
                if time.perf_counter() > deadline:
                    yield
                    deadline = time.perf_counter() + SLICE_S
                names, start = self._history.find(self.state, start, end, key, key_end)
                for main, record in self._history_records(names):
                    if not found or found[-1][0] != main:
                        if size > HISTORY_BYTES_MAX:
                            return found, main
                        found.append((main, []))
                    size += len(record.payload)
                    found[-1][1].append(_event(record.flags, record.payload))
        return found, to_revision + 1

    def _history_records(self, names: list[bytes]) -> Iterator[tuple[int, Record]]:
        """Yield the main revision and the record of each name, unless compaction removed it."""
        for name in names:
            main, _ = REVISION.unpack(name)
            stored = self.backend.txn.get(name, None, self.backend.revisions)
            if stored is not None:
                yield main, decode_record(name, stored)
            elif main > self.compact_revision:
                raise Damaged("revision", name, "missing")

    def get_at(self, key: bytes, revision: int) -> KeyValue | None:
        """Return ``key`` at ``revision``; None if it did not exist or the revision is compacted."""
        if revision < max(self.state.compact_revision, 1):
            return None
        with lmdb_errors(self.path):
            head = self.head(key)
            payload = None if head is None else self.payload_at(head, revision)
        return None if payload is None else KeyValue.FromString(payload)

    def rows(self, table: Table, prefix: bytes = b"", start: bytes = b"\0") -> SlicedScan:
        """Scan the rows of a table whose names have a prefix, from ``start`` on."""

        def scan(start: bytes) -> Iterator[tuple[bytes, bytes]]:
            verify_scan_start(self.backend.txn, table, "LMDB", start)
            with self.backend.txn.cursor(db=table) as cursor:
                if not cursor.set_range(start):
                    return
                for name, value in cursor.iternext():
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
            live = list(map(is_live, heads))
            yield list(compress(keys, live)), list(compress(heads, live))

    def live_head(self, key: bytes) -> bytes | None:
        """Return the encoded and verified head of a key, if the key exists."""
        head = self.keyspace.get(self.backend.txn, key)
        if head is None:
            return None
        verify_checksum("index", key, head)
        return head if is_live(head) else None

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

    @contextmanager
    def pause_compaction(self) -> Iterator[None]:
        """Keep all records while a sliced read at a fixed revision is in progress."""
        self.compaction_pauses += 1
        try:
            yield
        finally:
            self.compaction_pauses -= 1

    def compact(self, revision: int) -> Status | None:
        """Make revisions before ``revision`` unreadable; ``compact_slice`` removes them later."""
        state = self.state
        if revision <= state.compact_revision:
            return COMPACTED
        if revision > state.revision:
            return FUTURE_REVISION
        state.compact(revision)
        self.dirty = True
        if self.watch_sink is not None:
            self.watch_sink.compacted(revision)
        return None

    # -- members ---------------------------------------------------------------------------------

    def set_member(self, attributes: MemberAttributes) -> None:
        """Store the name and client URLs that a member published."""
        name = attributes.id.to_bytes(8, "big")
        packed = attributes.SerializeToString(deterministic=True)
        self.backend.txn.put(name, add_checksum(name, packed), db=self.backend.members)
        self.dirty = True

    def members(self) -> list[MemberAttributes]:
        """Return the attributes that members published, by member ID."""
        with lmdb_errors(self.path), self.backend.txn.cursor(db=self.backend.members) as cursor:
            return [
                MemberAttributes.FromString(verify_checksum("member", name, stored))
                for name, stored in cursor
            ]

    # -- durability ------------------------------------------------------------------------------

    def set_position(self, entry: Entry) -> None:
        """Set the last applied entry; the next ``commit`` writes it with the data."""
        group_id = self.state.position.group_id
        self.state.position = Position(entry.index, entry.term, entry.clock_ms, group_id)
        self.dirty = True

    def mark_dirty(self) -> None:
        """Have the next ``commit`` write changes made through ``backend`` or ``state``."""
        self.dirty = True

    def remove_record(self, name: bytes) -> None:
        """Remove a record that no readable revision shows, if it still exists."""
        self.uncommitted += self.backend.txn.delete(name, db=self.backend.revisions)

    def commit(self) -> None:
        """Commit all changes with their log position; after an error, return to the last commit."""
        if not self.dirty:
            return
        try:
            with lmdb_errors(self.path):
                self.blocks.save(self.state.revision)
                self.backend.put_meta(STATE_KEY, self.state.encode())
            self.backend.commit()
        except StorageError:
            self.abort()
            raise
        self.uncommitted = 0
        self.dirty = False

    def abort(self) -> None:
        """Return to the state of the last commit."""
        self.backend.abort()
        self._load()

    def replace_file(self, replacement: Path | None) -> None:
        """Replace the database file atomically; None creates an empty store."""
        self.backend.close()
        # The last close of a removed file frees its pages, which takes long for a large one.
        old = os.open(self.path, os.O_RDONLY)
        try:
            if replacement is None:
                self.path.unlink()
            else:
                replacement.replace(self.path)
            sync_directory(self.path.parent)
        finally:
            threading.Thread(target=os.close, args=(old,), name="close-database").start()
        self._open()

    def close(self) -> None:
        """Commit, sync, and close the file."""
        self.commit()
        self.backend.sync()
        self.backend.close()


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


def _event(flags: int, payload: bytes) -> Event:
    """Return the event of a record."""
    kind = _DELETE if flags & TOMBSTONE else b""
    return Event.FromString(kind + _PAIR[len(payload)] + payload)


def scan_end(range_end: bytes) -> bytes | None:
    """Return the end of a scan for etcd's ``range_end`` of a range: ``\\0`` is the last key."""
    return None if range_end == b"\0" else range_end


def run_to_end(steps: Generator[None, None, Result]) -> Result:
    """Run a sliced operation without pauses; return its result."""
    while True:
        try:
            next(steps)
        except StopIteration as done:
            result: Result = done.value
            return result
