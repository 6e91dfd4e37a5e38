"""A gRPC client for one member: one request per call, without retries or failover."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Final

import grpc
import grpc.aio
from google.protobuf.message import Message

from chaos.cluster.control import Control
from chaos.cluster.control import MemberStatus as MemberStatus
from chaos.history.format import WatchEvent
from kvstore.client import rpcs
from kvstore.client.rpcs import Rpc
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb import mvccpb_pb2

_OPTIONS: Final = (
    ("grpc.enable_retries", 0),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.initial_reconnect_backoff_ms", 50),
    ("grpc.min_reconnect_backoff_ms", 500),
    ("grpc.max_reconnect_backoff_ms", 500),
    ("grpc.max_receive_message_length", 64 * 1024 * 1024),
    ("grpc.enable_http_proxy", 0),
)

PROBE_KEY: Final = "chaos/probe"
"""Key that is read to test whether a member serves; it is never written."""


class CallFailed(Exception):
    """A call got no answer, or an error."""

    def __init__(self, code: grpc.StatusCode, details: str) -> None:
        super().__init__(f"{code.name}: {details}")
        self.code = code
        self.details = details


def _as_text(value: bytes) -> str:
    return value.decode(errors="replace")


class MemberClient(Control):
    """Calls one member. All methods raise ``CallFailed``.

    Args:
        address: "host:port".
        timeout_s: deadline of each call.
        options: of the gRPC channel.
    """

    def __init__(
        self, address: str, timeout_s: float, options: Sequence[tuple[str, int]] = ()
    ) -> None:
        super().__init__(address, timeout_s)
        self._channel = grpc.aio.insecure_channel(
            address, options=[*dict((*_OPTIONS, *options)).items()]
        )

    async def call[Request: Message, Response: Message](
        self, rpc: Rpc[Request, Response], request: Request, timeout_s: float | None = None
    ) -> Response:
        """Make a call that ``kvstore.client.rpcs`` describes."""
        call = self._channel.unary_unary(*rpc.stub_args)
        try:
            response: Response = await call(request, timeout=timeout_s or self.timeout_s)
        except grpc.aio.AioRpcError as error:
            raise CallFailed(error.code(), error.details() or "") from error
        return response

    async def probe(self, timeout_s: float | None = None) -> None:
        """Make a linearizable read, to test whether the member serves."""
        await self.call(rpcs.RANGE, pb.RangeRequest(key=PROBE_KEY.encode()), timeout_s)

    async def status(self) -> MemberStatus:
        """Return the member's own view of the group."""
        answer = await self.call(rpcs.STATUS, pb.StatusRequest())
        return MemberStatus(
            answer.header.member_id, answer.leader, answer.raftTerm, answer.header.revision
        )

    async def snapshot_bytes(self) -> int:
        stream = self._channel.unary_stream(*rpcs.SNAPSHOT.stub_args)
        size = 0
        try:
            async for part in stream(pb.SnapshotRequest(), timeout=self.timeout_s):
                size += len(part.blob)
        except grpc.aio.AioRpcError as error:
            raise CallFailed(error.code(), error.details() or "") from error
        return size

    async def events(
        self, first: int, last: int, decode: Callable[[bytes], str] = _as_text
    ) -> AsyncIterator[WatchEvent]:
        """Yield the events of all keys from revision ``first`` to ``last``.

        Args:
            decode: returns the value that the history records for a stored value.
        """
        if last < first:
            return
        watch = self._channel.stream_stream(*rpcs.WATCH.stub_args)()
        create = pb.WatchCreateRequest(key=b"\0", range_end=b"\0", start_revision=first)
        try:
            await watch.write(pb.WatchRequest(create_request=create))
            revision = first - 1
            while revision < last:
                async with asyncio.timeout(self.timeout_s):
                    answer = await watch.read()
                if answer is grpc.aio.EOF or answer.canceled:
                    reason = getattr(answer, "cancel_reason", "") or "the stream ended"
                    raise CallFailed(grpc.StatusCode.ABORTED, f"watch: {reason}")
                for event in answer.events:
                    revision = event.kv.mod_revision
                    if revision > last:
                        break
                    deleted = event.type == mvccpb_pb2.Event.DELETE
                    value = None if deleted else decode(event.kv.value)
                    yield WatchEvent(revision, _as_text(event.kv.key), value)
        except grpc.aio.AioRpcError as error:
            raise CallFailed(error.code(), error.details() or "") from error
        except TimeoutError as error:
            raise CallFailed(
                grpc.StatusCode.DEADLINE_EXCEEDED,
                f"watch: no event for {self.timeout_s:g} s, at revision {revision} of {last}",
            ) from error
        finally:
            watch.cancel()

    async def close(self) -> None:
        await self._channel.close(None)

    async def __aenter__(self) -> MemberClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
