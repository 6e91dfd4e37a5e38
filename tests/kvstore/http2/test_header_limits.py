"""Limits of request headers."""

from __future__ import annotations

import time

import pytest

from kvstore.http2 import frames
from kvstore.http2.fields import FIELDS_MAX, HEADER_LIST_BYTES_MAX
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.rpc.registry import Call, Kind
from tests.kvstore.http2.raw_client import GREETING, PING, Client, echo, message
from tests.kvstore.rpc.grpc_server import echo_method, serve

LETTER_A = 0b00011
"""The Huffman code of the letter a has five bits, so eight letters have five bytes."""


def number(value: int, bits: int) -> bytes:
    """Return an HPACK integer without flags."""
    most = (1 << bits) - 1
    if value < most:
        return bytes([value])
    parts, value = [most], value - most
    while value >= 128:
        parts.append(value % 128 + 128)
        value //= 128
    return bytes([*parts, value])


def field(name: bytes, value: bytes) -> bytes:
    """Return a field that is not added to the table."""
    return b"\0" + number(len(name), 7) + name + number(len(value), 7) + value


def coded_field(name: bytes, eights: int) -> bytes:
    """Return a field whose value has ``eights`` times eight letters "a" in Huffman code."""
    value = (int(f"{LETTER_A:05b}" * 8, 2)).to_bytes(5, "big") * eights
    length = number(len(value), 7)
    return b"\0" + number(len(name), 7) + name + bytes([length[0] | 0x80]) + length[1:] + value


def request(stream_id: int, more: bytes) -> bytes:
    """Return the header frames of a call."""
    block = b"".join(
        (
            field(b":method", b"POST"),
            field(b":scheme", b"http"),
            field(b":path", b"/test.Echo/Echo"),
            field(b"content-type", b"application/grpc"),
            field(b"te", b"trailers"),
            more,
        )
    )
    return frames.header_frames(stream_id, block, False, frames.FRAME_BYTES_MIN)


@pytest.mark.parametrize(
    "more",
    [
        field(b"x", b"v" * 30_000),
        field(b"x", b"v" * 900_000),
        field(b"x", b"v" * 400) * 2_000,
        coded_field(b"x", 112_500),
        field(b"x", b"") * (FIELDS_MAX - 5),
    ],
    ids=["30 KB", "900 KB", "2000 fields", "huffman", "most fields"],
)
@pytest.mark.slow_variants
async def test_headers_that_go_servers_accept(more: bytes) -> None:
    async with serve(echo_method("Echo", Kind.UNARY, echo)) as served:
        client = await Client.connect(served.address)
        client.send(GREETING + request(1, more) + message(1))
        assert (await client.headers())[":status"] == "200"
        assert await client.headers() == {"grpc-status": "0"}
        client.call(3)  # the header table is still in sync
        client.body(3)
        assert (await client.headers())[":status"] == "200"
        client.close()


@pytest.mark.slow
@pytest.mark.parametrize(
    "more",
    [
        field(b"x", b"v" * HEADER_LIST_BYTES_MAX),
        field(b"x", b"v" * 3_000_000),
        coded_field(b"x", HEADER_LIST_BYTES_MAX // 8),
        field(b"x", b"") * FIELDS_MAX,
    ],
    ids=["just too long", "3 MB", "huffman", "too many"],
)
async def test_too_large_headers_get_431(more: bytes) -> None:
    async with serve(echo_method("Echo", Kind.UNARY, echo)) as served:
        client = await Client.connect(served.address)
        client.send(GREETING + request(1, more))
        assert (await client.headers())[":status"] == "431"
        *_, body = await client.next(frames.DATA)
        assert f"{HEADER_LIST_BYTES_MAX} bytes and {FIELDS_MAX} headers".encode() in body
        *_, payload = await client.next(frames.GOAWAY)
        assert int.from_bytes(payload[4:8], "big") == frames.ErrorCode.NO_ERROR
        assert await client.ended()
        client.close()


async def test_long_headers_do_not_block_other_clients() -> None:
    begun: list[float] = []

    async def note(_: pb.PutRequest, __: Call) -> pb.RangeResponse:
        begun.append(time.monotonic())
        return pb.RangeResponse()

    async with serve(echo_method("Echo", Kind.UNARY, note)) as served:
        slow, other = [await Client.connect(served.address) for _ in range(2)]
        other.send(GREETING + PING)
        await other.next(frames.PING)
        slow.send(GREETING + request(1, coded_field(b"x", 125_000)) + message(1))
        answered = 0
        while not begun:
            other.send(PING)
            await other.next(frames.PING)
            answered += 1
        assert answered > 4, "headers of another client have delayed the pings"
        slow.close()
        other.close()
