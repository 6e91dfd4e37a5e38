"""Delivers each new revision to the watchers of its keys.

The state machine calls ``WatchHub.notify`` for each revision as part of applying it. As in etcd, a
watcher is *synced* when its stream's buffer has received all revisions. ``notify`` finds the synced
watchers of the changed keys in an interval index, encodes each event once, and adds the shared
bytes to the buffers of their streams.

A watcher whose start revision is in the past, or whose stream's buffer is full, is *unsynced* and
not in the index. Its stream reads history for it (``kvstore.watch.stream``) until it has caught up
with the current revision, and then adds it to the index in the same event loop iteration. So no
watcher misses or repeats a revision, and slow clients do not delay ``notify``.

The events of a sliced write are matched and encoded part by part, and delivered at its end.

Everything runs on the event loop, without locks.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cache
from typing import Final

import attrs

from consensus.runtime.logs import get_logger
from kvstore.pb.etcdserverpb_pb2 import ResponseHeader
from kvstore.pb.mvccpb_pb2 import Event
from kvstore.watch.history import HistoryCache, HistoryStore, encode_event
from kvstore.watch.index import WatchIndex
from kvstore.watch.watcher import Watcher, WatcherStream
from kvstore.watch.wire import EventBlock, header_field

log = get_logger(__name__)

MatchedWatchers = list[tuple[Watcher, tuple[int, ...]]]
"""Watchers, each with the indexes of the events that it gets of a revision."""

MAX_REQUEST_BYTES_DEFAULT: Final = 1_572_864
FRAGMENT_OVERHEAD_BYTES: Final = 512 * 1024
"""Responses of more than ``max_request_bytes`` plus this are split on request (etcd's value)."""


@attrs.define(slots=True)
class WatchStats:
    """Counters for the metrics."""

    events_sent: int = 0
    watchers: int = 0
    marked_unsynced: int = 0
    streams: int = 0


class WatchHub:
    """The watchers of one member; ``header`` returns its response header for a revision."""

    def __init__(
        self,
        store: HistoryStore,
        header: Callable[[int], ResponseHeader],
        *,
        max_request_bytes: int = MAX_REQUEST_BYTES_DEFAULT,
    ) -> None:
        self.store = store
        self.history = HistoryCache(store)
        self.fragment_bytes = max_request_bytes + FRAGMENT_OVERHEAD_BYTES
        self.stats = WatchStats()
        self._header = header
        self._index: WatchIndex[Watcher] = WatchIndex()
        self._progress_waiters: dict[WatcherStream, None] = {}
        self._notified_revision = store.current_revision

    # -- called by the state machine ----------------------------------------------------------

    def has_watchers(self) -> bool:
        """Whether there are synced watchers; the others read events from the history."""
        return len(self._index) > 0

    def notify(self, revision: int, events: Sequence[Event]) -> None:
        """Deliver a revision that was just applied; its events are neither kept nor changed."""
        self._notified_revision = revision
        if len(events) == 1:
            # Most revisions are one put of a key without watchers.
            groups = self._index.match(events[0].kv.key)
            if groups:
                self._deliver(revision, self._encode_only(revision, events[0], groups))
        elif events and len(self._index):
            self._deliver(revision, self._encode(events, self._match_events(revision, events)))
        if self._progress_waiters:
            self._try_progress()

    def stage(self) -> StagedRevisions:
        """Return the receiver of the events of a sliced write."""
        return StagedRevisions(self)

    def restored(self) -> None:
        """Continue after a snapshot has replaced the store: watchers read what they have missed.

        If their next revision is compacted, their streams cancel them when they read history.
        """
        self.history.clear()
        notified = self._notified_revision
        current = self._notified_revision = self.store.current_revision
        for watcher in tuple(self._index):
            watcher.next_revision = max(watcher.next_revision, notified + 1)
            if watcher.next_revision <= current:
                self.mark_unsynced(watcher, watcher.next_revision)

    def compacted(self, revision: int) -> None:
        """Clear the cached history; streams cancel unsynced watchers that need compacted ones."""
        self.history.clear()
        log.debug("history compacted", revision=revision, watchers=self.stats.watchers)

    # -- called by streams --------------------------------------------------------------------

    def header_field(self, revision: int) -> bytes:
        """Return the encoded ``header`` field of a response at ``revision``."""
        return header_field(self._header(revision))

    def add_synced(self, watcher: Watcher) -> None:
        """Deliver new revisions to a watcher that has received all current ones."""
        watcher.synced = True
        self._index.add(watcher, watcher.key, watcher.range_end)

    def mark_unsynced(self, watcher: Watcher, revision: int) -> None:
        """Let the stream of a synced watcher read history for it from ``revision`` on."""
        self.remove(watcher)
        watcher.next_revision = revision
        self.stats.marked_unsynced += 1
        watcher.stream.add_unsynced(watcher)

    def remove(self, watcher: Watcher) -> None:
        """Stop delivering to a watcher if it is synced."""
        if watcher.synced:
            watcher.synced = False
            self._index.remove(watcher, watcher.key, watcher.range_end)

    def add_progress_waiter(self, stream: WatcherStream) -> None:
        """Call ``stream.try_progress`` after each revision."""
        self._progress_waiters[stream] = None

    def remove_progress_waiter(self, stream: WatcherStream) -> None:
        """Undo ``add_progress_waiter``, if it was called."""
        self._progress_waiters.pop(stream, None)

    # -- inside -------------------------------------------------------------------------------

    def _try_progress(self) -> None:
        for stream in tuple(self._progress_waiters):
            stream.try_progress()

    def _deliver(self, revision: int, blocks: Iterable[tuple[Watcher, EventBlock]]) -> None:
        header = b""
        for watcher, block in blocks:
            header = header or self.header_field(revision)
            if not watcher.stream.offer(watcher, header, block):
                self.mark_unsynced(watcher, revision)

    def _encode(
        self, events: Sequence[Event], matched: MatchedWatchers
    ) -> Iterator[tuple[Watcher, EventBlock]]:
        """Yield the encoded events of each watcher."""
        # Watchers of the same events share one tuple of indexes, so its identity is the key.
        blocks: dict[tuple[int, bool], EventBlock] = {}
        encoded: dict[tuple[int, bool], bytes] = {}
        for watcher, indexes in matched:
            key = (id(indexes), watcher.prev_kv)
            block = blocks.get(key)
            if block is None:
                fields = []
                for index in indexes:
                    field = encoded.get((index, watcher.prev_kv))
                    if field is None:
                        field = encode_event(self.store, events[index], watcher.prev_kv)
                        encoded[index, watcher.prev_kv] = field
                    fields.append(field)
                block = blocks[key] = EventBlock.of(fields)
            yield watcher, block

    def _encode_only(
        self, revision: int, event: Event, groups: Sequence[dict[Watcher, None]]
    ) -> list[tuple[Watcher, EventBlock]]:
        """Return ``_encode`` of a revision's only event, for the groups that watch its key."""
        blocks: dict[bool, EventBlock] = {}
        found = []
        for group in groups:
            for watcher in group:
                if watcher.next_revision <= revision and watcher.wants(event):
                    if (block := blocks.get(watcher.prev_kv)) is None:
                        field = encode_event(self.store, event, watcher.prev_kv)
                        block = blocks[watcher.prev_kv] = EventBlock((field,), field)
                    found.append((watcher, block))
        return found

    def _match_events(self, revision: int, events: Sequence[Event]) -> MatchedWatchers:
        """Return the watchers of several events.

        The time grows with the number of events times *different* ranges, not times watchers.
        """
        groups: dict[int, tuple[dict[Watcher, None], list[int]]] = {}
        for index, event in enumerate(events):
            for group in self._index.match(event.kv.key):
                groups.setdefault(id(group), (group, []))[1].append(index)
        matched: MatchedWatchers = []
        for group, group_indexes in groups.values():
            by_filters: dict[tuple[bool, bool], tuple[int, ...]] = {}
            for watcher in group:
                if watcher.next_revision > revision:
                    continue
                filters = (watcher.no_put, watcher.no_delete)
                indexes = by_filters.get(filters)
                if indexes is None:
                    indexes = tuple(i for i in group_indexes if watcher.wants(events[i]))
                    by_filters[filters] = indexes
                if indexes:
                    matched.append((watcher, indexes))
        return matched


class StagedRevisions:
    """The encoded events of a sliced write, for the watchers that were synced at its start."""

    def __init__(self, hub: WatchHub) -> None:
        self._hub = hub
        self._watchers = set(hub._index)
        self._first_revision = hub.store.current_revision + 1
        self._parts: dict[int, dict[Watcher, list[EventBlock]]] = {}

    def add(self, revision: int, events: Sequence[Event]) -> None:
        """Encode the next events of a revision."""
        if self._watchers:
            hub, parts = self._hub, self._parts.setdefault(revision, {})
            for watcher, block in hub._encode(events, hub._match_events(revision, events)):
                parts.setdefault(watcher, []).append(block)

    def publish(self) -> None:
        """Deliver the revisions; watchers that were added meanwhile read them as history."""
        hub = self._hub
        current = hub._notified_revision = hub.store.current_revision
        for watcher in tuple(hub._index):
            revision = max(watcher.next_revision, self._first_revision)
            if watcher not in self._watchers and revision <= current:
                hub.mark_unsynced(watcher, revision)
        join = cache(EventBlock.join)  # Watchers of the same events have the same parts.
        for revision, parts in self._parts.items():
            hub._deliver(revision, [(each, join(*parts[each])) for each in parts if each.synced])
        hub._try_progress()
