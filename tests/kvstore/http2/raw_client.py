"""A client that sends raw HTTP/2 frames, and handlers for its requests."""

from __future__ import annotations

import asyncio
from typing import Any

import hpack

from kvstore.http2 import frames
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.rpc.registry import Call

TIMEOUT_S = 20.0
GREETING = frames.PREFACE + frames.settings({})
PING = frames.frame(frames.PING, 0, 0, bytes(8))


class Client:
    """A client that can send any bytes."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._encoder = hpack.Encoder()
        self._decoder = hpack.Decoder()

    @classmethod
    async def connect(cls, address: str) -> Client:
        host, _, port = address.rpartition(":")
        return cls(*await asyncio.open_connection(host, int(port)))

    def send(self, data: bytes) -> None:
        self._writer.write(data)

    def call(self, stream_id: int, method: str = "Echo", authority: str = "localhost") -> None:
        self.send(self.head(stream_id, method, authority))

    def head(
        self, stream_id: int, method: str = "Echo", authority: str = "localhost", timeout: str = ""
    ) -> bytes:
        """Return the headers of a call."""
        fields = [
            (":method", "POST"),
            (":scheme", "http"),
            (":path", f"/test.Echo/{method}"),
            (":authority", authority),
            ("content-type", "application/grpc"),
            ("te", "trailers"),
            *([("grpc-timeout", timeout)] if timeout else []),
        ]
        block = self._encoder.encode(fields)
        return frames.header_frames(stream_id, block, False, frames.FRAME_BYTES_MIN)

    def shrink_table(self, size: int) -> None:
        """Set the size of the header table, which the server must acknowledge."""
        self.send(frames.settings({frames.Setting.HEADER_TABLE_SIZE: size}))
        self._decoder.max_allowed_table_size = size

    def body(self, stream_id: int) -> None:
        self.send(message(stream_id))

    async def next(self, *kinds: int) -> tuple[int, int, int, bytes]:
        """Return type, flags, stream and payload of the next frame of these types."""
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                head = await self._reader.readexactly(frames.FRAME_HEADER_BYTES)
                high, low, kind, flags, stream_id = frames.FRAME_HEADER.unpack(head)
                payload = await self._reader.readexactly(high << 8 | low)
                if kind in kinds:
                    return kind, flags, stream_id, payload

    async def headers(self) -> dict[str, str]:
        """Return the next header block."""
        *_, payload = await self.next(frames.HEADERS)
        return {str(name): str(value) for name, value in self._decoder.decode(payload)}

    async def ended(self) -> bool:
        """Return after the server has closed the connection."""
        async with asyncio.timeout(TIMEOUT_S):
            while await self._reader.read(65_536):
                pass
        return True

    def close(self) -> None:
        self._writer.close()


def message(stream_id: int) -> bytes:
    """Return the empty message of a call."""
    return frames.frame(frames.DATA, frames.END_STREAM, stream_id, bytes(5))


async def echo(request: pb.PutRequest, _: Call) -> pb.RangeResponse:
    return pb.RangeResponse(count=len(request.value))


async def no_app(scope: Any, receive: Any, send: Any) -> None:
    raise AssertionError("no request came")
