"""The state of one watcher."""

from __future__ import annotations

from typing import Final, Protocol

import attrs

from kvstore.pb.etcdserverpb_pb2 import WatchCreateRequest
from kvstore.pb.mvccpb_pb2 import Event
from kvstore.watch.wire import EventBlock, watch_id_field

PUT: Final = Event.PUT

CATCH_UP_REVISIONS_MAX: Final = 1000
"""Revisions with events in one slice of history (etcd's limit for a response)."""
CATCH_UP_REVISIONS_FIRST: Final = 100
"""Revisions in a watcher's first slice; the number then adapts to the size of the events."""


class WatcherStream(Protocol):
    """The part of a stream that the hub calls."""

    def offer(self, watcher: Watcher, header: bytes, block: EventBlock) -> bool:
        """Buffer events for a synced watcher; return False if the buffer is full."""

    def add_unsynced(self, watcher: Watcher) -> None:
        """Read history for a watcher from its ``next_revision`` on."""

    def try_progress(self) -> None:
        """Answer a progress request if all watchers are synced."""


@attrs.define(slots=True, eq=False)
class Watcher:
    """A watch on a key or range."""

    stream: WatcherStream
    id: int
    key: bytes
    range_end: bytes
    start_revision: int
    """Requested by the client; 0 for the next revision."""
    next_revision: int
    """The first revision that the stream's buffer has not received; it may be in the future."""
    no_put: bool = False
    no_delete: bool = False
    prev_kv: bool = False
    fragment: bool = False
    progress_notify: bool = False
    synced: bool = False
    canceled: bool = False
    sent_events: bool = False
    slice_revisions: int = CATCH_UP_REVISIONS_FIRST
    """Size of the next slice of history."""
    history_read: object = None
    """The unfinished slice of history for which it waits; this reference keeps it."""
    id_field: bytes = b""

    @classmethod
    def of(
        cls, stream: WatcherStream, watch_id: int, request: WatchCreateRequest, current: int
    ) -> Watcher:
        """Return the watcher for a request at the store's revision ``current``."""
        return cls(
            stream=stream,
            id=watch_id,
            key=request.key or b"\0",
            range_end=request.range_end,
            start_revision=request.start_revision,
            next_revision=request.start_revision or current + 1,
            no_put=WatchCreateRequest.NOPUT in request.filters,
            no_delete=WatchCreateRequest.NODELETE in request.filters,
            prev_kv=request.prev_kv,
            fragment=request.fragment,
            progress_notify=request.progress_notify,
            id_field=watch_id_field(watch_id),
        )

    def wants(self, event: Event) -> bool:
        """Return whether the filters accept an event."""
        if not self.no_put and not self.no_delete:
            return True
        return not (self.no_put if event.type == PUT else self.no_delete)
