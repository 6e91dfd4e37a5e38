"""The server side of one Watch call: requests in, responses out, through one bounded buffer.

The buffer contains all responses in order: those to requests, events of synced watchers from the
hub, and past events of unsynced watchers. When it is full because the client does not read, the hub
marks watchers as unsynced, and ``handle`` delays the client's next request.

``responses`` takes responses from the buffer. While the buffer has space, it also reads history for
the unsynced watchers: in turn, and for about a millisecond per event loop iteration. So a client
that does not read costs only its buffer, and one that reads everything does not block the loop.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections import deque
from collections.abc import AsyncIterator, Callable
from typing import Final, NamedTuple, Protocol

from kvstore.errors import COMPACTED, EtcdError, Status
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.wakeups import Waiter
from kvstore.watch.history import RESPONSE_BYTES
from kvstore.watch.hub import WatchHub
from kvstore.watch.index import range_is_empty
from kvstore.watch.watcher import CATCH_UP_REVISIONS_MAX, Watcher
from kvstore.watch.wire import EventBlock, canceled, created, fragments, watch_id_field

RESPONSES_BUFFERED_MAX: Final = 8192
"""Responses in a buffer that is full. A stream may have a thousand watchers of one range, and one
event loop iteration may apply several puts."""
BYTES_BUFFERED_MAX: Final = 4 * 1024 * 1024
"""Bytes in a buffer that is full; the last response may exceed them."""
REPLIES_BUFFERED_MAX: Final = 128
"""Buffered responses to requests, above which the client's next request waits."""
SEND_BYTES: Final = 16_000
"""Responses are sent together up to this size, so that they fit into one HTTP/2 frame."""
GRPC_PREFIX_BYTES: Final = 5
RESPONSES_PER_SLICE: Final = 16
"""Responses that are sent between two slices of history."""
HISTORY_TURN_S: Final = 0.001

PROGRESS_INTERVAL_S_DEFAULT: Final = 600.0
PROGRESS_INTERVAL_S_MIN: Final = 0.1

INVALID_WATCH_ID: Final = -1
"""Watch ID in responses for no watcher, or for all watchers of a stream."""
DUPLICATE_WATCH_ID: Final = "mvcc: duplicate watch ID provided on the WatchStream"
EMPTY_RANGE: Final = "mvcc: watcher range is empty"

_new: Final = tuple.__new__
"""Creates a named tuple from its fields four times as fast as a call of its class."""


class _Buffered(NamedTuple):
    """A response: its own bytes, and the events that it shares with other watchers."""

    own: bytes
    shared: bytes = b""
    is_reply: bool = False


class WatchPermissions(Protocol):
    """Decides whether the client of a stream may watch a range."""

    listeners: set[Callable[[], None]]
    """Called when permissions have changed."""

    def refuse_new(self, key: bytes, range_end: bytes) -> str:
        """Return why a new watch is refused; empty if it is allowed."""

    def refuse_open(self, key: bytes, range_end: bytes) -> str:
        """Return why an open watch must be canceled; empty if it is still allowed."""


class WatchStream:
    """The state of one Watch call.

    One task calls ``handle`` for each request, and ``finish_requests`` after the last one. Another
    task sends what ``responses`` yields. ``close`` releases everything.

    Args:
        permissions: of the client; None allows everything.
        progress_interval_s: seconds between progress notifications of an idle watcher; up to 10 %
            are added, so that streams that were opened together do not all send them together.
        responses_max, bytes_max: limits of the buffer.
    """

    def __init__(
        self,
        hub: WatchHub,
        permissions: WatchPermissions | None = None,
        *,
        progress_interval_s: float = PROGRESS_INTERVAL_S_DEFAULT,
        responses_max: int = RESPONSES_BUFFERED_MAX,
        bytes_max: int = BYTES_BUFFERED_MAX,
    ) -> None:
        self._hub = hub
        self._permissions = permissions
        self._progress_interval_s = max(progress_interval_s, PROGRESS_INTERVAL_S_MIN)
        self._responses_max = responses_max
        self._bytes_max = bytes_max
        self._watchers: dict[int, Watcher] = {}
        self._unsynced: deque[Watcher] = deque()
        self._next_id = 0
        self._buffer: deque[_Buffered] = deque()
        self._buffered_bytes = 0
        self._replies = 0
        self._sender: Waiter | None = None
        self._reply_sent = asyncio.Event()
        self._progress_requested = False
        self._progress_blocker: Watcher | None = None
        self._progress_timer: asyncio.TimerHandle | None = None
        self._requests_done = False
        self._closed = False
        self._status: Status | None = None
        hub.stats.streams += 1
        if permissions is not None:
            permissions.listeners.add(self._cancel_forbidden)

    # -- requests -----------------------------------------------------------------------------

    async def handle(self, request: pb.WatchRequest) -> None:
        """Process a request; ``responses`` yields the reply. Waits while too many are buffered."""
        while self._replies >= REPLIES_BUFFERED_MAX and not self._closed:
            self._reply_sent.clear()
            await self._reply_sent.wait()
        if self._closed:
            return
        kind = request.WhichOneof("request_union")
        if kind == "create_request":
            self._create(request.create_request)
        elif kind == "cancel_request":
            self._cancel(request.cancel_request.watch_id)
        elif kind == "progress_request":
            self._progress_requested = True
            self.try_progress()

    def finish_requests(self) -> None:
        """Note that the client has half-closed the call, which then ends with its last watch."""
        self._requests_done = True
        self._wake_sender()

    def close(self, status: Status | None = None) -> None:
        """Cancel all watches and end ``responses``, which raises ``status`` if it is given."""
        if self._closed:
            return
        self._closed = True
        self._status = status
        for watcher in self._watchers.values():
            self._remove(watcher)
        self._watchers.clear()
        self._unsynced.clear()
        self._buffer.clear()
        self._buffered_bytes = 0
        self._hub.remove_progress_waiter(self)
        self._hub.stats.streams -= 1
        if self._permissions is not None:
            self._permissions.listeners.discard(self._cancel_forbidden)
        if self._progress_timer is not None:
            self._progress_timer.cancel()
            self._progress_timer = None
        self._reply_sent.set()
        self._wake_sender()

    def _create(self, request: pb.WatchCreateRequest) -> None:
        revision = self._hub.store.current_revision
        header = self._hub.header_field(revision)
        reason = self._refuse(request)
        if reason:
            self._reply(created(header, INVALID_WATCH_ID, reason))
            return
        watch_id = request.watch_id
        if watch_id == 0:
            while self._next_id in self._watchers:
                self._next_id += 1
            watch_id = self._next_id
            self._next_id += 1
        watcher = Watcher.of(self, watch_id, request, revision)
        self._watchers[watch_id] = watcher
        self._hub.stats.watchers += 1
        self._reply(created(header, watch_id))
        if watcher.next_revision > revision:
            self._hub.add_synced(watcher)
        else:
            self.add_unsynced(watcher)
        if watcher.progress_notify and self._progress_timer is None:
            self._start_progress_timer()

    def _refuse(self, request: pb.WatchCreateRequest) -> str:
        """Return why a watch cannot be created, in etcd's words; empty if it can."""
        key = request.key or b"\0"
        if self._permissions is not None:
            reason = self._permissions.refuse_new(key, request.range_end)
            if reason:
                return reason
        if request.start_revision < 0:
            return COMPACTED.message
        if range_is_empty(key, request.range_end):
            return EMPTY_RANGE
        if request.watch_id != 0 and request.watch_id in self._watchers:
            return DUPLICATE_WATCH_ID
        return ""

    def _cancel(self, watch_id: int) -> None:
        watcher = self._watchers.pop(watch_id, None)
        if watcher is None:
            return
        self._remove(watcher)
        header = self._hub.header_field(self._hub.store.current_revision)
        self._reply(canceled(header, watch_id))
        self.try_progress()

    def _cancel_forbidden(self) -> None:
        """Cancel the watches for which the client has lost the permission."""
        assert self._permissions is not None
        header = self._hub.header_field(self._hub.store.current_revision)
        for watcher in self._watchers.values():
            if watcher.canceled:
                continue
            reason = self._permissions.refuse_open(watcher.key, watcher.range_end)
            if reason:
                self._remove(watcher)
                self._append(_Buffered(canceled(header, watcher.id, reason=reason)))

    def _remove(self, watcher: Watcher) -> None:
        if not watcher.canceled:
            watcher.canceled = True
            watcher.history_read = None
            self._hub.remove(watcher)
            self._hub.stats.watchers -= 1

    # -- called by the hub --------------------------------------------------------------------

    def offer(self, watcher: Watcher, header: bytes, block: EventBlock) -> bool:
        """Buffer events for a synced watcher; return False if the buffer is full."""
        buffer = self._buffer
        if len(buffer) >= self._responses_max or self._buffered_bytes >= self._bytes_max:
            return False
        if watcher.fragment:
            self._append_events(watcher, header, block)
            return True
        # The rest is ``_append_events`` without calls: it runs for each watcher of a put.
        own, shared = header + watcher.id_field, block.data
        watcher.sent_events = True
        self._hub.stats.events_sent += len(block.events)
        self._buffered_bytes += len(own) + len(shared)
        if not buffer:
            self._wake_sender()
        buffer.append(_new(_Buffered, (own, shared, False)))
        return True

    def add_unsynced(self, watcher: Watcher) -> None:
        """Read history for a watcher from its ``next_revision`` on."""
        self._unsynced.append(watcher)
        self._wake_sender()

    def try_progress(self) -> None:
        """Answer all waiting progress requests with one response, if all watchers are synced."""
        if not self._progress_requested:
            return
        revision = self._hub.store.current_revision
        if self._unsynced or not self._all_current(revision):
            self._hub.add_progress_waiter(self)
            return
        self._progress_requested = False
        self._hub.remove_progress_waiter(self)
        self._reply(self._hub.header_field(revision) + watch_id_field(INVALID_WATCH_ID))

    def _all_current(self, revision: int) -> bool:
        """Return whether progress up to ``revision`` may be reported for all watchers.

        Each put and each cancel calls this while a progress request waits. So the watcher that has
        prevented it last is checked first: there may be thousands of others.
        """
        last = self._progress_blocker
        if last is None or last.canceled or _is_current(last, revision):
            self._progress_blocker = next(
                (
                    watcher
                    for watcher in self._watchers.values()
                    if not (watcher.canceled or _is_current(watcher, revision))
                ),
                None,
            )
        return self._progress_blocker is None

    # -- responses ----------------------------------------------------------------------------

    async def responses(self) -> AsyncIterator[list[bytes]]:
        """Yield encoded WatchResponses, each list for one HTTP/2 frame, until the stream ends."""
        sent_since_slice = 0
        while not self._closed:
            if (
                self._unsynced
                and not self._is_full()
                and (not self._buffer or sent_since_slice >= RESPONSES_PER_SLICE)
            ):
                sent_since_slice = 0
                self._catch_up()
                await asyncio.sleep(0)
            elif self._buffer:
                batch = self._take(RESPONSES_PER_SLICE if self._unsynced else self._responses_max)
                sent_since_slice += len(batch)
                yield batch
            elif self._requests_done and all(each.canceled for each in self._watchers.values()):
                break
            else:
                self._sender = Waiter()
                await self._sender
                if self._unsynced and not self._is_full():
                    self._catch_up()  # Their first events are sent together with the replies.
        if self._status is not None:
            raise EtcdError(self._status)

    def _wake_sender(self) -> None:
        sender, self._sender = self._sender, None
        if sender is not None:
            sender.wake()

    def _is_full(self) -> bool:
        return len(self._buffer) >= self._responses_max or self._buffered_bytes >= self._bytes_max

    def _append(self, response: _Buffered) -> None:
        self._buffer.append(response)
        self._buffered_bytes += len(response.own) + len(response.shared)
        self._wake_sender()

    def _reply(self, message: bytes) -> None:
        """Buffer a response to a request."""
        self._replies += 1
        self._append(_Buffered(message, is_reply=True))

    def _append_events(self, watcher: Watcher, header: bytes, block: EventBlock) -> None:
        own = header + watcher.id_field
        watcher.sent_events = True
        self._hub.stats.events_sent += len(block.events)
        if watcher.fragment:
            for fragment_own, events in fragments(own, block, self._hub.fragment_bytes):
                self._append(_Buffered(fragment_own, events))
        else:
            self._append(_Buffered(own, block.data))

    def _take(self, count_max: int) -> list[bytes]:
        """Remove and return the first responses, as many as fit into one HTTP/2 frame."""
        batch: list[bytes] = []
        buffer, free_bytes = self._buffer, SEND_BYTES
        while buffer and len(batch) < count_max:
            own, shared, is_reply = buffer[0]
            size = len(own) + len(shared)
            free_bytes -= size + GRPC_PREFIX_BYTES
            if free_bytes < 0 and batch:
                break
            buffer.popleft()
            self._buffered_bytes -= size
            if is_reply:
                self._replies -= 1
                self._reply_sent.set()
            batch.append(own + shared)
        return batch

    def _catch_up(self) -> None:
        """Read history for the unsynced watchers in turn, for ``HISTORY_TURN_S`` or one round."""
        deadline = time.perf_counter() + HISTORY_TURN_S
        for _ in range(len(self._unsynced)):
            self._read_history()
            if self._is_full() or time.perf_counter() > deadline:
                return

    def _read_history(self) -> None:
        """Read one slice of history for the unsynced watcher that has waited longest."""
        watcher = self._unsynced.popleft()
        if watcher.canceled:
            self.try_progress()
            return
        hub = self._hub
        compact_revision, current = hub.store.compact_revision, hub.store.current_revision
        if watcher.next_revision < compact_revision:
            # Its ID remains in use until the client cancels it, as in etcd.
            self._remove(watcher)
            response = canceled(hub.header_field(0), watcher.id, compact_revision)
            self._append(_Buffered(response))
            self.try_progress()
            return
        if watcher.next_revision <= current:
            found = hub.history.read(watcher, current)
            if found is None:
                self._unsynced.append(watcher)
                return
            watcher.next_revision = found.next_revision
            for last_revision, block in found.responses:
                self._append_events(watcher, hub.header_field(last_revision), block)
            if found.size > RESPONSE_BYTES:
                watcher.slice_revisions = max(1, watcher.slice_revisions // 2)
            elif found.size < RESPONSE_BYTES // 4:
                watcher.slice_revisions = min(CATCH_UP_REVISIONS_MAX, watcher.slice_revisions * 2)
        if watcher.next_revision > current:
            hub.add_synced(watcher)
            self.try_progress()
        else:
            self._unsynced.append(watcher)

    # -- progress notifications ---------------------------------------------------------------

    def _start_progress_timer(self) -> None:
        delay_s = self._progress_interval_s * (1 + random.random() / 10)
        loop = asyncio.get_running_loop()
        self._progress_timer = loop.call_later(delay_s, self._notify_progress)

    def _notify_progress(self) -> None:
        """Notify each synced watcher that has requested it and had no event in this interval."""
        revision = self._hub.store.current_revision
        header = self._hub.header_field(revision)
        for watcher in self._watchers.values():
            if not watcher.progress_notify or watcher.canceled:
                continue
            if watcher.sent_events:
                watcher.sent_events = False
            elif _is_current(watcher, revision) and not self._is_full():
                self._append(_Buffered(header + watcher.id_field))
        self._start_progress_timer()


def _is_current(watcher: Watcher, revision: int) -> bool:
    """Return whether the watcher has received all its events up to ``revision``.

    Before its start revision a watcher gets no progress notification (etcd since 3.5.18).
    """
    return (
        watcher.synced
        and watcher.start_revision <= revision
        and watcher.next_revision <= revision + 1
    )
