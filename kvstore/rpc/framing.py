"""The wire format of gRPC inside HTTP/2: length-prefixed messages, statuses and timeouts.

Source: PROTOCOL-HTTP2.md of the gRPC project. The error messages are those of grpc-go.
"""

from __future__ import annotations

import functools
import struct
import time
import zlib
from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import quote_from_bytes

import attrs

from kvstore.errors import Code, EtcdError, Status

PREFIX: Final = struct.Struct(">BI")
"""A flag (1 = compressed) and the length as a big-endian number of four bytes."""
PREFIX_BYTES: Final = PREFIX.size
GZIP_WBITS: Final = 31
GZIP_LEVEL: Final = 1
SAFE: Final = bytes(c for c in range(0x20, 0x7F) if c != 0x25).decode()
"""Characters that are not percent-encoded in grpc-message."""
STATUS_MESSAGE_BYTES_MAX: Final = 4_096
"""Size limit of a status message before it is percent-encoded, which may triple its size. Messages
may quote requests of any size, and clients limit the headers that they accept."""
TIMEOUT_UNITS_S: Final = {
    b"H": 3600.0,
    b"M": 60.0,
    b"S": 1.0,
    b"m": 1e-3,
    b"u": 1e-6,
    b"n": 1e-9,
}
TIMEOUT_DIGITS_MAX: Final = 8
IDENTITY: Final = (b"", b"identity")
ACCEPT_ENCODING: Final = (b"grpc-accept-encoding", b"gzip")
CONTENT_TYPE: Final = (b"content-type", b"application/grpc")
DEADLINE_EXCEEDED: Final = Status(Code.DEADLINE_EXCEEDED, "context deadline exceeded")
NO_MESSAGE: Final = "the call ended without a request message"

HeaderList = list[tuple[bytes, bytes]]


@attrs.define(slots=True)
class Traffic:
    """Bytes of gRPC bodies, for the metrics."""

    received_bytes: int = 0
    sent_bytes: int = 0


def is_plain_call(scope: Mapping[str, Any]) -> bool:
    """Return whether the scope of a request is that of a valid gRPC call without compression."""
    headers = dict(scope["headers"])
    return (
        scope["method"] == "POST"
        and "http.response.trailers" in scope["extensions"]
        and headers.get(b"content-type", b"").startswith(CONTENT_TYPE[1])
        and headers.get(b"grpc-encoding", b"") in IDENTITY
    )


def internal_error(message: str) -> EtcdError:
    """Return an error with the code INTERNAL."""
    return EtcdError(Status(Code.INTERNAL, message))


def frame(payload: bytes, gzip: bool = False) -> bytes:
    """Return a serialized message with its prefix, compressed if ``gzip``."""
    if gzip:
        compressor = zlib.compressobj(GZIP_LEVEL, zlib.DEFLATED, GZIP_WBITS)
        payload = compressor.compress(payload) + compressor.flush()
        return b"\x01" + len(payload).to_bytes(4, "big") + payload
    return b"\x00" + len(payload).to_bytes(4, "big") + payload


def too_large(size: int, limit: int) -> EtcdError:
    """Return the error for a message that exceeds the limit."""
    message = f"grpc: received message larger than max ({size} vs. {limit})"
    return EtcdError(Status(Code.RESOURCE_EXHAUSTED, message))


def decompress(payload: bytes, encoding: bytes, limit: int) -> bytes:
    """Decompress a message."""
    if encoding in IDENTITY:
        raise internal_error("grpc: compressed flag set with identity or empty encoding")
    decompressor = zlib.decompressobj(GZIP_WBITS)
    try:
        data = decompressor.decompress(payload, limit + 1)
    except zlib.error as error:
        raise internal_error(f"grpc: failed to decompress the received message: {error}") from None
    if len(data) > limit:
        message = f"grpc: received message after decompression larger than max {limit}"
        raise EtcdError(Status(Code.RESOURCE_EXHAUSTED, message))
    if not decompressor.eof:
        raise internal_error("grpc: failed to decompress the received message: unexpected EOF")
    return data


def check_encoding(encoding: bytes) -> None:
    """Raise ``EtcdError`` (UNIMPLEMENTED) for an unsupported ``grpc-encoding``."""
    if encoding != b"gzip" and encoding not in IDENTITY:
        name = encoding.decode("ascii", "replace")
        message = f'grpc: Decompressor is not installed for grpc-encoding "{name}"'
        raise EtcdError(Status(Code.UNIMPLEMENTED, message))


@functools.lru_cache(maxsize=1024)
def timeout_s(value: bytes) -> float:
    """Return a ``grpc-timeout`` header in seconds."""
    digits, unit = value[:-1], TIMEOUT_UNITS_S.get(value[-1:])
    if unit is None or not digits.isdigit() or len(digits) > TIMEOUT_DIGITS_MAX:
        raise internal_error(
            f'malformed grpc-timeout: "{value.decode("ascii", "replace")}" (a number of at most 8 '
            "digits and one of H, M, S, m, u, n)"
        )
    return int(digits) * unit


def deadline_s(timeout: bytes, received_s: float) -> float:
    """Return the end of a ``grpc-timeout`` that began at ``received_s`` (``time.monotonic``).

    Raises:
        EtcdError: the timeout is malformed or has expired.
    """
    ends_s = received_s + timeout_s(timeout)
    if ends_s <= time.monotonic():
        raise EtcdError(DEADLINE_EXCEEDED)
    return ends_s


def status_headers(status: Status) -> HeaderList:
    """Return a status as trailers."""
    headers = [(b"grpc-status", b"%d" % status.code)]
    if status.message:
        message = status.message.encode()
        if len(message) > STATUS_MESSAGE_BYTES_MAX:
            # Remove an incomplete character at the end.
            message = message[:STATUS_MESSAGE_BYTES_MAX].decode("utf-8", "ignore").encode()
        headers.append((b"grpc-message", quote_from_bytes(message, safe=SAFE).encode()))
    if status.code is Code.UNIMPLEMENTED:
        headers.append(ACCEPT_ENCODING)
    return headers


def only_message(body: bytes, limit: int) -> bytes:
    """Return the message in the complete body of a unary call without compression."""
    size = len(body) - PREFIX_BYTES
    if 0 <= size <= limit and PREFIX.unpack_from(body) == (0, size):
        return body[PREFIX_BYTES:]
    reader = MessageReader(limit, b"", bytearray(body))
    payload = reader.next()
    if payload is None:
        reader.finish()
        raise internal_error(NO_MESSAGE)
    return payload


@attrs.define(slots=True, eq=False)
class MessageReader:
    """Splits a request body into messages; ``limit`` is their size limit, compressed or not."""

    _limit: int
    _encoding: bytes
    _buffer: bytearray = attrs.field(factory=bytearray)

    def feed(self, data: bytes) -> None:
        """Add the next part of the body."""
        self._buffer += data

    def next(self) -> bytes | None:
        """Return the next message, or None if it is incomplete."""
        buffer = self._buffer
        if len(buffer) < PREFIX_BYTES:
            return None
        size = int.from_bytes(buffer[1:PREFIX_BYTES], "big")
        if size > self._limit:
            raise too_large(size, self._limit)
        end = PREFIX_BYTES + size
        if len(buffer) < end:
            return None
        flag = buffer[0]
        payload = bytes(memoryview(buffer)[PREFIX_BYTES:end])
        del buffer[:end]
        if flag == 0:
            return payload
        if flag == 1:
            return decompress(payload, self._encoding, self._limit)
        raise internal_error(f"grpc: received unexpected payload format {flag}")

    def finish(self) -> None:
        """Raise ``EtcdError`` if the body has ended inside a message."""
        if self._buffer:
            raise internal_error("unexpected EOF")
