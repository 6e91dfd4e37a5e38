"""Finds earlier deletions of a key, which only a watch of the history can show."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Final

from kvstore.console.arguments import Arguments, Json
from kvstore.console.calls import UserCalls
from kvstore.errors import Code, EtcdError, Status
from kvstore.pb import etcdserverpb_pb2 as pb

PROGRESS_INTERVAL_S: Final = 0.05


async def last_deletion(calls: UserCalls, arguments: Arguments) -> Json:
    """Return the last revision before "before" that has deleted "key"; 0 if none is stored."""
    key, before = arguments.data("key"), arguments.number("before")
    await calls.unary("KV/Range", key=key, count_only=True, serializable=True)  # checks permission
    start = 1
    while True:
        watch = _DeletionWatch(key, start, before)
        await calls.stream("Watch/Watch", watch.requests(), watch.on_response)
        if watch.compact_revision <= start:
            return {"revision": watch.found}
        start = watch.compact_revision


class _DeletionWatch:
    """A watch that is canceled when it has read the history."""

    def __init__(self, key: bytes, start: int, before: int) -> None:
        self.found = 0
        self.compact_revision = 0
        self._create = pb.WatchCreateRequest(
            key=key, start_revision=start, filters=[pb.WatchCreateRequest.NOPUT], watch_id=1
        )
        self._before = before
        self._done = False

    async def requests(self) -> AsyncIterator[pb.WatchRequest]:
        yield pb.WatchRequest(create_request=self._create)
        # A progress request is answered only if the watch has reached the current revision.
        while not self._done:
            yield pb.WatchRequest(progress_request=pb.WatchProgressRequest())
            await asyncio.sleep(PROGRESS_INTERVAL_S)
        yield pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=self._create.watch_id))

    async def on_response(self, response: pb.WatchResponse) -> None:
        if response.compact_revision:
            self.compact_revision = response.compact_revision
        elif response.cancel_reason:
            raise EtcdError(Status(Code.ABORTED, response.cancel_reason))
        for event in response.events:
            if event.kv.mod_revision < self._before:
                self.found = event.kv.mod_revision
        if response.canceled or not (response.created or response.events):
            self._done = True
