"""Past events for unsynced watchers, read from the store and cached.

The watchers of a slow client become unsynced at the same revision and then read the same events.
History never changes, except that it is compacted or replaced by a snapshot, which clears the
cache. A slice with a very large revision takes many steps, which its watchers share, too.
"""

from __future__ import annotations

from collections.abc import Generator, Sequence
from typing import Final, Protocol
from weakref import WeakValueDictionary

import attrs

from kvstore.pb.mvccpb_pb2 import Event, KeyValue
from kvstore.watch.watcher import PUT, Watcher
from kvstore.watch.wire import EVENTS, EventBlock, event_field

Revisions = Sequence[tuple[int, Sequence[bytes]]]
"""Revisions in order, each with its marshalled events."""

RESPONSE_BYTES: Final = 1024 * 1024
"""Bytes of events after which a response with past events ends."""
EVENTS_PER_STEP: Final = 500
CACHED_SLICES_MAX: Final = 8
CACHED_BYTES_MAX: Final = 8 * 1024 * 1024


class HistoryStore(Protocol):
    """The part of the store that watches read. Range ends follow etcd's convention."""

    @property
    def current_revision(self) -> int:
        """The revision of the last applied change."""

    @property
    def compact_revision(self) -> int:
        """The revision of the last compaction, which is the oldest readable one; 0 for none."""

    def get_at(self, key: bytes, revision: int) -> KeyValue | None:
        """Return a key's value at ``revision``; None if it did not exist or is compacted."""

    def history_steps(
        self, from_revision: int, key: bytes, range_end: bytes, max_revisions: int, to_revision: int
    ) -> Generator[None, None, tuple[Revisions, int]]:
        """Return the events of a range in [from_revision, to_revision], in order.

        At most ``max_revisions`` revisions are returned, each complete, and the revision at which
        to continue reading: ``to_revision + 1`` after the last one.
        """


@attrs.frozen(slots=True, eq=False)
class HistorySlice:
    """The events of the revisions before ``next_revision``, encoded for one watcher."""

    responses: tuple[tuple[int, EventBlock], ...]
    """The last revision and the events of each response."""
    next_revision: int
    size: int


@attrs.define(eq=False)
class _Read:
    """A slice that is being read. It exists as long as a watcher waits for it."""

    steps: Generator[None, None, HistorySlice]
    result: HistorySlice | None = None


class HistoryCache:
    """The slices of history that were read last."""

    def __init__(self, store: HistoryStore) -> None:
        self._store = store
        self._slices: dict[tuple[object, ...], HistorySlice] = {}
        self._bytes = 0
        self._reads: WeakValueDictionary[tuple[object, ...], _Read] = WeakValueDictionary()

    def read(self, watcher: Watcher, to_revision: int) -> HistorySlice | None:
        """Return the next events of an unsynced watcher, normally up to ``to_revision``.

        None means that this takes more steps: call again after a pause.
        """
        key = (
            watcher.next_revision,
            watcher.key,
            watcher.range_end,
            watcher.prev_kv,
            watcher.no_put,
            watcher.no_delete,
        )
        found = self._slices.get(key)
        if found is not None:
            watcher.history_read = None
            return found
        read = self._reads.get(key) or _Read(self._read_steps(watcher, to_revision))
        watcher.history_read = None
        if read.result is None:
            try:
                next(read.steps)
            except StopIteration as done:
                read.result = done.value
                self._add(key, done.value)
            except BaseException:
                self._reads.pop(key, None)
                raise
            else:
                watcher.history_read = self._reads[key] = read
        return read.result

    def clear(self) -> None:
        """Remove all slices; unfinished ones are started again."""
        self._slices.clear()
        self._reads.clear()
        self._bytes = 0

    def _add(self, key: tuple[object, ...], found: HistorySlice) -> None:
        if found.size <= CACHED_BYTES_MAX:
            self._slices[key] = found
            self._bytes += found.size
        while len(self._slices) > CACHED_SLICES_MAX or self._bytes > CACHED_BYTES_MAX:
            self._bytes -= self._slices.pop(next(iter(self._slices))).size

    def _read_steps(
        self, watcher: Watcher, to_revision: int
    ) -> Generator[None, None, HistorySlice]:
        """Read revisions, and group them into responses of about ``RESPONSE_BYTES``."""
        revisions, next_revision = yield from self._store.history_steps(
            watcher.next_revision,
            watcher.key,
            watcher.range_end,
            watcher.slice_revisions,
            to_revision,
        )
        responses = []
        fields: list[bytes] = []
        size = total = last_revision = encoded = 0
        needs_decoding = watcher.prev_kv or watcher.no_put or watcher.no_delete
        for revision, events in revisions:
            wanted = []
            for data in events:
                if not needs_decoding:
                    wanted.append(EVENTS[len(data)] + data)
                elif watcher.wants(event := Event.FromString(data)):
                    wanted.append(encode_event(self._store, event, watcher.prev_kv))
                encoded += 1
                if not encoded % EVENTS_PER_STEP:
                    yield
            if not wanted:
                continue
            wanted_bytes = sum(map(len, wanted))
            if fields and size + wanted_bytes > RESPONSE_BYTES:
                responses.append((last_revision, EventBlock.of(fields)))
                fields, size = [], 0
            fields += wanted
            size += wanted_bytes
            total += wanted_bytes
            last_revision = revision
        if fields:
            responses.append((max(last_revision, next_revision - 1), EventBlock.of(fields)))
        return HistorySlice(tuple(responses), next_revision, total)


def encode_event(store: HistoryStore, event: Event, prev_kv: bool) -> bytes:
    """Encode an event, with the previous value if it is wanted and not compacted."""
    kv = event.kv
    if not prev_kv or (event.type == PUT and kv.create_revision == kv.mod_revision):
        return event_field(event)
    return event_field(event, store.get_at(kv.key, kv.mod_revision - 1))
