"""Sends large responses to a worker in parts, so that other responses can pass them."""

from __future__ import annotations

import pickle
from collections import deque
from typing import Any, Final

from kvstore.server.workers.channel import WorkerChannel

PART_BYTES: Final = 256 * 1024
SMALL_BYTES: Final = 32 * 1024
"""Messages up to this size are sent even while the channel is full."""


class Outbox:
    """Keeps the order of each request's messages. Requests with queued messages take turns."""

    def __init__(self, channel: WorkerChannel) -> None:
        self.queued_bytes = 0
        self._channel = channel
        self._queues: dict[int, deque[memoryview]] = {}
        self._scheduled = False

    def post(self, id: int, size_bytes: int, *message: Any) -> None:
        """Send a message of about ``size_bytes`` that belongs to the request ``id``."""
        if size_bytes <= SMALL_BYTES and id not in self._queues:
            self._channel.post(*message)
            return
        data = pickle.dumps(message, pickle.HIGHEST_PROTOCOL)
        self._queues.setdefault(id, deque()).append(memoryview(data))
        self.queued_bytes += len(data)
        self._schedule()

    def discard(self, id: int) -> None:
        """Drop the queued messages of a request that the worker has aborted."""
        self.queued_bytes -= sum(map(len, self._queues.pop(id, ())))

    def _schedule(self) -> None:
        if self._queues and not self._scheduled:
            self._scheduled = True
            self._channel.call_when_drained(self._send_parts)

    def _send_parts(self) -> None:
        self._scheduled = False
        sent_bytes = 0
        while self._queues and sent_bytes < PART_BYTES:
            id = next(iter(self._queues))
            queue = self._queues.pop(id)
            data = queue.popleft()
            part, rest = data[:PART_BYTES], data[PART_BYTES:]
            if rest:
                queue.appendleft(rest)
            if queue:
                self._queues[id] = queue
            self._channel.post("on_part", id, pickle.PickleBuffer(part), not rest)
            sent_bytes += len(part)
        self.queued_bytes -= sent_bytes
        self._channel.flush()
        self._schedule()
