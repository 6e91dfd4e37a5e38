"""HTTP/2 connections, with frames that client libraries would not send."""

from __future__ import annotations

import asyncio
import socket
import struct

import hpack
import pytest

from kvstore.http2 import frames, pings
from kvstore.http2.frames import ErrorCode
from kvstore.http2.listener import ProtocolListener
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.rpc.registry import Call, Kind
from tests.kvstore.http2.raw_client import GREETING, PING, TIMEOUT_S, Client, echo, message, no_app
from tests.kvstore.rpc import grpc_server
from tests.kvstore.rpc.grpc_server import echo_method, serve
from tests.waiting import wait_until

FLAGS = frames.END_HEADERS


async def wait_for_ever(_: pb.PutRequest, __: Call) -> pb.RangeResponse:
    await asyncio.Event().wait()
    raise AssertionError("not reached")


async def test_authority_may_be_a_url() -> None:
    async with serve(echo_method("Echo", Kind.UNARY, echo)) as served:
        client = await Client.connect(served.address)
        client.send(GREETING)
        client.call(1, authority="http://127.0.0.1:2379")
        client.body(1)
        assert (await client.headers())[":status"] == "200"
        assert await client.headers() == {"grpc-status": "0"}
        client.close()


@pytest.mark.parametrize("size", [0, 4095, 4096])
async def test_smaller_header_table_is_acknowledged(size: int) -> None:
    async with serve(echo_method("Echo", Kind.UNARY, echo)) as served:
        client = await Client.connect(served.address)
        client.send(GREETING)
        client.shrink_table(4096)  # repeated settings are allowed
        client.shrink_table(size)
        for stream_id in (1, 3):
            client.call(stream_id)
            client.body(stream_id)
            assert (await client.headers())[":status"] == "200"
            assert await client.headers() == {"grpc-status": "0"}
            client.shrink_table(size)
        client.close()


@pytest.mark.parametrize("mode", ["task", "no task", "worker"])
async def test_the_deadline_begins_with_the_headers(monkeypatch, mode) -> None:
    monkeypatch.setattr(grpc_server, "MODE", mode)
    method = echo_method("Echo", Kind.UNARY, echo)
    async with serve(method) as served:
        client = await Client.connect(served.address)
        client.send(GREETING + client.head(1, timeout="0n") + message(1))
        assert (await client.headers())["grpc-status"] == "4"
        client.send(client.head(3, timeout="10m"))
        assert (await client.headers())["grpc-status"] == "4"
        client.send(message(3) + client.head(5, timeout="1H") + message(5))
        assert "grpc-status" not in await client.headers()
        assert method.stats.received == 1
        client.close()


async def test_window_probes_wait_until_a_response_needs_a_larger_window(monkeypatch) -> None:
    monkeypatch.setattr(pings, "PROBE_DELAY_S", 3600)
    probe = frames.frame(frames.PING, 0, 0, pings.WINDOW_PROBE)
    async with serve(echo_method("Echo", Kind.UNARY, echo)) as served:
        client = await Client.connect(served.address)
        client.send(GREETING + frames.settings({frames.Setting.INITIAL_WINDOW_SIZE: 1}))
        client.send(probe + PING)
        assert (await client.next(frames.PING))[3] == bytes(8)
        for sent in (client.head(1) + message(1), probe):
            client.send(sent)
            assert (await client.next(frames.PING))[3] == pings.WINDOW_PROBE
        client.close()


async def test_thousands_of_cancelled_calls() -> None:
    methods = (
        echo_method("Echo", Kind.UNARY, echo),
        echo_method("Wait", Kind.UNARY, wait_for_ever),
    )
    async with serve(*methods) as served:
        client = await Client.connect(served.address)
        client.send(GREETING)
        last = 4001
        for stream_id in range(1, last, 2):
            client.call(stream_id, "Wait")
            client.body(stream_id)
            client.send(frames.rst_stream(stream_id, ErrorCode.CANCEL))
        client.call(last)
        client.body(last)
        assert (await client.headers())[":status"] == "200"
        await wait_until(lambda: served.app.open_calls == 0)
        client.close()


async def test_connection_closes_after_a_call_cancelled_before_its_start() -> None:
    front = ProtocolListener(no_app)
    server = await asyncio.get_running_loop().create_server(front.accept, "127.0.0.1", 0)
    client = await Client.connect(f"127.0.0.1:{server.sockets[0].getsockname()[1]}")
    client.send(GREETING + client.head(1) + frames.rst_stream(1, ErrorCode.CANCEL))
    await client.next(frames.SETTINGS)
    client.close()
    async with asyncio.timeout(TIMEOUT_S):
        await front.drain(2 * TIMEOUT_S)
    server.close()


async def test_many_settings_do_not_block_others() -> None:
    """The windows of the streams change once for all of them."""
    async with serve(echo_method("Wait", Kind.UNARY, wait_for_ever)) as served:
        client = await Client.connect(served.address)
        client.send(GREETING)
        for stream_id in range(1, 2001, 2):
            client.call(stream_id, "Wait")
        entry = struct.Struct(">HI").pack
        size = frames.Setting.INITIAL_WINDOW_SIZE
        many = b"".join(entry(size, number) for number in range(2700))
        client.send(frames.frame(frames.SETTINGS, 0, 0, many) * 40 + PING)
        async with asyncio.timeout(5):
            await client.next(frames.PING)
        client.close()


async def test_many_requests_do_not_block_other_connections() -> None:
    handled, handled_before_other = 0, 0
    begun = asyncio.Event()

    async def count(_: pb.PutRequest, __: Call) -> pb.RangeResponse:
        nonlocal handled
        handled += 1
        begun.set()
        return pb.RangeResponse()

    async def other(_: pb.PutRequest, __: Call) -> pb.RangeResponse:
        nonlocal handled_before_other
        handled_before_other = handled
        return pb.RangeResponse()

    methods = (echo_method("Count", Kind.UNARY, count), echo_method("Other", Kind.UNARY, other))
    async with serve(*methods) as served:
        busy, other_client = [await Client.connect(served.address) for _ in range(2)]
        other_client.send(GREETING)
        ids = range(1, 6001, 2)
        busy.send(GREETING + b"".join([busy.head(n, "Count") + message(n) for n in ids]))
        async with asyncio.timeout(TIMEOUT_S):
            await begun.wait()
        other_client.call(1, "Other")
        other_client.body(1)
        assert (await other_client.headers())[":status"] == "200"
        assert handled_before_other < len(ids) / 2
        await wait_until(lambda: handled == len(ids))
        busy.close()
        other_client.close()


async def test_settings_and_window_updates_of_one_iteration_add_up() -> None:
    async with serve(echo_method("Wait", Kind.UNARY, wait_for_ever)) as served:
        client = await Client.connect(served.address)
        client.send(GREETING)
        size = frames.Setting.INITIAL_WINDOW_SIZE
        client.send(
            client.head(1, "Wait")
            + frames.settings({size: 0})
            + frames.window_update(1, frames.WINDOW_MAX)
            + client.head(3, "Wait")
            + frames.window_update(3, frames.WINDOW_MAX)
            + PING
        )
        kind, *_ = await client.next(frames.PING, frames.RST_STREAM, frames.GOAWAY)
        assert kind == frames.PING
        client.send(frames.settings({size: 1}))
        *_, payload = await client.next(frames.GOAWAY)
        assert int.from_bytes(payload[4:8], "big") == ErrorCode.FLOW_CONTROL_ERROR
        client.close()


@pytest.mark.parametrize(
    ("sent", "code"),
    [
        (frames.frame(frames.PING, 0, 0, b"short"), ErrorCode.FRAME_SIZE_ERROR),
        (frames.frame(frames.DATA, 0, 1, b"idle"), ErrorCode.PROTOCOL_ERROR),
        (frames.frame(frames.HEADERS, FLAGS, 1, b"\xff\xff\xff"), ErrorCode.COMPRESSION_ERROR),
        (frames.frame(frames.HEADERS, FLAGS, 2, b""), ErrorCode.PROTOCOL_ERROR),
        (frames.window_update(0, 0), ErrorCode.PROTOCOL_ERROR),
        (frames.window_update(0, frames.WINDOW_MAX), ErrorCode.FLOW_CONTROL_ERROR),
        (frames.FRAME_HEADER.pack(64, 1, 0, 0, 1), ErrorCode.FRAME_SIZE_ERROR),
    ],
    ids=str,
)
async def test_connection_error_sends_goaway_with_a_reason(sent: bytes, code: ErrorCode) -> None:
    async with serve(echo_method("Echo", Kind.UNARY, echo)) as served:
        client = await Client.connect(served.address)
        client.send(GREETING + sent)
        *_, payload = await client.next(frames.GOAWAY)
        assert int.from_bytes(payload[4:8], "big") == code
        assert len(payload) > 8, "no reason given"
        assert await client.ended()
        client.close()


async def test_stream_error_does_not_affect_other_streams() -> None:
    async with serve(echo_method("Echo", Kind.UNARY, echo)) as served:
        client = await Client.connect(served.address)
        client.send(GREETING)
        block = hpack.Encoder().encode([(":method", "POST")])
        client.send(frames.header_frames(1, block, True, frames.FRAME_BYTES_MIN))
        _, _, stream_id, payload = await client.next(frames.RST_STREAM)
        assert stream_id == 1
        assert int.from_bytes(payload, "big") == ErrorCode.PROTOCOL_ERROR
        client.call(3)
        client.body(3)
        assert (await client.headers())[":status"] == "200"
        client.close()


async def test_frames_after_both_sides_reset_a_stream_are_an_error() -> None:
    async with serve(echo_method("Echo", Kind.UNARY, echo)) as served:
        client = await Client.connect(served.address)
        client.send(GREETING)
        client.call(1, "Nothing")

        async def reset_with() -> int:
            _, _, stream_id, payload = await client.next(frames.RST_STREAM)
            assert stream_id == 1
            return int.from_bytes(payload, "big")

        assert await reset_with() == ErrorCode.NO_ERROR, (
            "the response precedes the end of the request"
        )
        client.send(frames.rst_stream(1, ErrorCode.CANCEL))
        client.body(1)
        assert await reset_with() == ErrorCode.STREAM_CLOSED
        client.send(frames.window_update(1, 0))
        assert await reset_with() == ErrorCode.PROTOCOL_ERROR
        client.close()


async def test_drain_aborts_a_connection_without_transport() -> None:
    front = ProtocolListener(no_app)
    accepted = front.accept()  # asyncio does this before it calls connection_made
    await front.drain(TIMEOUT_S)
    ours, theirs = socket.socketpair()
    loop = asyncio.get_running_loop()
    transport, _ = await loop.create_connection(lambda: accepted, sock=ours)
    await wait_until(transport.is_closing)
    theirs.close()
