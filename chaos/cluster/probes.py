"""A long-lived client of one member of kvstore or etcd, which has a lease and a watch.

None of its requests changes a key or the revision, so the checks of workloads are not affected.
"""

from __future__ import annotations

import asyncio
from typing import Any, Final

import grpc
import grpc.aio

from chaos.cluster.rpc import PROBE_KEY, CallFailed, MemberClient
from consensus.runtime.concurrency.tasks import cancel_and_wait
from kvstore.client import rpcs
from kvstore.pb import etcdserverpb_pb2 as pb

LEASE_TTL_S: Final = 7 * 24 * 3600
"""The lease outlasts every fault; the time until a renewal succeeds is measured instead."""

CHANNEL_OPTIONS: Final = (
    ("grpc.min_reconnect_backoff_ms", 4000),  # the time allowed for a new connection
    ("grpc.keepalive_time_ms", 6000),  # etcd refuses pings within 5 s
    ("grpc.keepalive_timeout_ms", 3000),
    ("grpc.http2.ping_timeout_ms", 3000),
    ("grpc.http2.max_pings_without_data", 0),
)
POLL_S: Final = 0.1


class KvProbe(MemberClient):
    """Each method tests one service, and raises ``CallFailed`` if it is not available."""

    def __init__(self, address: str) -> None:
        super().__init__(address, 1.0, CHANNEL_OPTIONS)
        self._lease = 0
        self._revision = 0
        self._watched_revision = -1
        self._wants_progress = asyncio.Event()
        self._watching: asyncio.Task[None] | None = None

    async def write(self, timeout_s: float) -> None:
        """Grant a lease, which a majority must log."""
        request = pb.LeaseGrantRequest(TTL=LEASE_TTL_S)
        granted = await self.call(rpcs.LEASE_GRANT, request, timeout_s)
        self._lease, self._revision = granted.ID, granted.header.revision

    async def renew(self, timeout_s: float) -> None:
        """Renew the lease of the last ``write``."""
        stream = self._channel.stream_stream(*rpcs.LEASE_KEEP_ALIVE.stub_args)
        call = stream(iter([pb.LeaseKeepAliveRequest(ID=self._lease)]), timeout=timeout_s)
        try:
            answer = await call.read()
        except grpc.aio.AioRpcError as error:
            raise CallFailed(error.code(), error.details() or "") from error
        finally:
            call.cancel()
        if answer is grpc.aio.EOF or answer.TTL <= 0:
            raise CallFailed(grpc.StatusCode.NOT_FOUND, "the lease was not renewed")

    async def watch(self, timeout_s: float) -> None:
        """Wait until the watch reports the revision of the last ``write``.

        As in etcd's clients, a watch is opened again if it has ended, but not if it is silent.
        """
        if self._watching is None or self._watching.done():
            self._watching = asyncio.create_task(self._watch())
        self._watched_revision = -1
        for _ in range(round(timeout_s / POLL_S)):
            self._wants_progress.set()
            ended, _ = await asyncio.wait([self._watching], timeout=POLL_S)
            if self._watched_revision >= self._revision:
                return
            if ended:
                raise CallFailed(grpc.StatusCode.UNAVAILABLE, "the watch ended")
        raise CallFailed(grpc.StatusCode.DEADLINE_EXCEEDED, "the watch reports no progress")

    async def watch_ends(self, timeout_s: float) -> None:
        """Wait until the watch has ended, so that a client would use another member."""
        if self._watching is not None:
            _, is_open = await asyncio.wait([self._watching], timeout=timeout_s)
            if is_open:
                raise CallFailed(grpc.StatusCode.DEADLINE_EXCEEDED, "pings are still answered")

    async def close(self) -> None:
        if self._watching is not None:
            self._watching.cancel()
            await asyncio.wait([self._watching])
        await super().close()

    async def _watch(self) -> None:
        call = self._channel.stream_stream(*rpcs.WATCH.stub_args)()
        requests = asyncio.create_task(self._send_requests(call))
        try:
            async for answer in call:
                if answer.canceled:
                    return
                self._watched_revision = answer.header.revision
        except grpc.aio.AioRpcError:
            return
        finally:
            call.cancel()
            await cancel_and_wait(requests)

    async def _send_requests(self, call: Any) -> None:
        create = pb.WatchCreateRequest(key=PROBE_KEY.encode())
        await call.write(pb.WatchRequest(create_request=create))
        while await self._wants_progress.wait():
            self._wants_progress.clear()
            await call.write(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))
