"""A watch on the raw gRPC stream of etcd's API, recorded in the history.

A client library would resume, filter and reorder events, and so hide defects. Each watch has its
own connection and stream, as progress notifications belong to a stream.
"""

from __future__ import annotations

import asyncio
import time

import grpc
import grpc.aio

from chaos.calibrate.scenario import ScenarioRun
from chaos.history.format import Notice, SeenEvent, Watcher
from kvstore.client import rpcs
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb import mvccpb_pb2


class RecordedWatch:
    """A watch of a prefix from revision ``start`` on, 0 for the next one, closed at the end of the
    run.

    It is connected to the member directly, not through a proxy.
    """

    def __init__(self, run: ScenarioRun, member: str, prefix: str, start: int = 0) -> None:
        self.newest = 0
        """The highest revision of the received events."""
        self.received = 0
        """The number of received events."""
        self._run = run
        self._watcher = Watcher(0, member, prefix, prefix=True, start=start)
        self._channel = grpc.aio.insecure_channel(
            run.cluster.direct_addresses[member],
            options=(("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0)),
        )
        self._stream = self._channel.stream_stream(*rpcs.WATCH.stub_args)()
        self._created = asyncio.Event()
        self._reading: asyncio.Task[None] | None = None

    async def create(self, *, request_progress: bool = False) -> RecordedWatch:
        """Create the watch, and possibly request its progress at once on the same stream."""
        watcher = self._watcher
        self._run.recorder.watcher(watcher)
        self._run.add_cleanup(self._close)
        key = watcher.key.encode()
        request = pb.WatchCreateRequest(
            key=key, range_end=key[:-1] + bytes([key[-1] + 1]), start_revision=watcher.start
        )
        await self._stream.write(pb.WatchRequest(create_request=request))
        if request_progress:
            await self._stream.write(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))
        self._reading = asyncio.create_task(self._read())
        await self._created.wait()
        return self

    async def _close(self) -> None:
        self._stream.cancel()
        if self._reading is not None:
            await asyncio.gather(self._reading, return_exceptions=True)
        await self._channel.close(None)

    async def _read(self) -> None:
        while True:
            try:
                response = await self._stream.read()
            except grpc.aio.AioRpcError, asyncio.CancelledError:
                return
            if response is grpc.aio.EOF:
                return
            self._run.recorder.notice(self._watcher, _notice(response))
            self.received += len(response.events)
            self.newest = max([self.newest, *(each.kv.mod_revision for each in response.events)])
            if response.created:
                self._created.set()


def _notice(response: pb.WatchResponse) -> Notice:
    events = tuple(
        SeenEvent(
            key=event.kv.key.decode(),
            value=None if event.type == mvccpb_pb2.Event.DELETE else event.kv.value.decode(),
            revision=event.kv.mod_revision,
            create=event.kv.create_revision,
            version=event.kv.version,
        )
        for event in response.events
    )
    kind = "events" if events else "progress"
    if response.created or response.canceled:
        kind = "created" if response.created else "canceled"
    now = time.monotonic_ns()
    return Notice(now, kind, response.header.revision, events, response.compact_revision)
