"""HTTP/2 frames, settings and error codes (RFC 9113, sections 4 to 7)."""

from __future__ import annotations

import enum
import struct
from typing import Final

PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
FRAME_HEADER: Final = struct.Struct(">HBBBI")
"""Length as 16 and 8 bits, type, flags, stream."""
FRAME_HEADER_BYTES: Final = FRAME_HEADER.size
_SHORT_HEADER: Final = struct.Struct(">xHBBI").pack
STREAM_MASK: Final = 0x7FFF_FFFF
WINDOW_MAX: Final = 2**31 - 1
WINDOW_INITIAL: Final = 65_535
FRAME_BYTES_MIN: Final = 16_384
"""Frame size that every peer accepts, and the largest accepted here."""
FRAME_BYTES_MAX: Final = 2**24 - 1

DATA: Final = 0
HEADERS: Final = 1
PRIORITY: Final = 2
RST_STREAM: Final = 3
SETTINGS: Final = 4
PUSH_PROMISE: Final = 5
PING: Final = 6
GOAWAY: Final = 7
WINDOW_UPDATE: Final = 8
CONTINUATION: Final = 9

ACK: Final = 0x1
END_STREAM: Final = 0x1
END_HEADERS: Final = 0x4
PADDED: Final = 0x8
PRIORITY_FLAG: Final = 0x20

WINDOW_OVERFLOW: Final = "a flow control window above 2^31 - 1"


class Setting(enum.IntEnum):
    """Parameters of a SETTINGS frame."""

    HEADER_TABLE_SIZE = 1
    ENABLE_PUSH = 2
    MAX_CONCURRENT_STREAMS = 3
    INITIAL_WINDOW_SIZE = 4
    MAX_FRAME_SIZE = 5
    MAX_HEADER_LIST_SIZE = 6


class ErrorCode(enum.IntEnum):
    """Why a stream or a connection ends."""

    NO_ERROR = 0
    PROTOCOL_ERROR = 1
    INTERNAL_ERROR = 2
    FLOW_CONTROL_ERROR = 3
    SETTINGS_TIMEOUT = 4
    STREAM_CLOSED = 5
    FRAME_SIZE_ERROR = 6
    REFUSED_STREAM = 7
    CANCEL = 8
    COMPRESSION_ERROR = 9
    CONNECT_ERROR = 10
    ENHANCE_YOUR_CALM = 11


class Http2Error(Exception):
    """The peer violated the protocol."""

    def __init__(self, code: ErrorCode, reason: str) -> None:
        super().__init__(reason)
        self.code = code


class Http2ConnectionError(Http2Error):
    """An error that closes the connection (RFC 9113, section 5.4.1)."""


class Http2StreamError(Http2Error):
    """An error that resets one stream (RFC 9113, section 5.4.2)."""


def protocol_error(reason: str) -> Http2ConnectionError:
    """Return a connection error of type PROTOCOL_ERROR."""
    return Http2ConnectionError(ErrorCode.PROTOCOL_ERROR, reason)


def frame_size_error(reason: str) -> Http2ConnectionError:
    """Return a connection error of type FRAME_SIZE_ERROR."""
    return Http2ConnectionError(ErrorCode.FRAME_SIZE_ERROR, reason)


def frame(kind: int, flags: int, stream_id: int, payload: bytes = b"") -> bytes:
    """Return one frame; the caller checks the payload's size."""
    size = len(payload)
    return FRAME_HEADER.pack(size >> 8, size & 0xFF, kind, flags, stream_id) + payload


def settings(values: dict[Setting, int]) -> bytes:
    """Return a SETTINGS frame."""
    payload = b"".join(struct.pack(">HI", key, value) for key, value in values.items())
    return frame(SETTINGS, 0, 0, payload)


def window_update(stream_id: int, increment: int) -> bytes:
    """Return a WINDOW_UPDATE frame; stream 0 is the connection."""
    return frame(WINDOW_UPDATE, 0, stream_id, increment.to_bytes(4, "big"))


def rst_stream(stream_id: int, code: ErrorCode) -> bytes:
    """Return a RST_STREAM frame."""
    return frame(RST_STREAM, 0, stream_id, code.to_bytes(4, "big"))


def goaway(last_stream_id: int, code: ErrorCode, reason: str = "") -> bytes:
    """Return a GOAWAY frame; ``reason`` is its debug data."""
    payload = last_stream_id.to_bytes(4, "big") + code.to_bytes(4, "big") + reason.encode()
    return frame(GOAWAY, 0, 0, payload)


def header_frames(stream_id: int, block: bytes, end_stream: bool, frame_bytes: int) -> bytes:
    """Return a header block as a HEADERS frame, followed by CONTINUATION frames if it is long."""
    flags = END_STREAM if end_stream else 0
    if len(block) <= frame_bytes:
        return frame(HEADERS, flags | END_HEADERS, stream_id, block)
    parts = [frame(HEADERS, flags, stream_id, block[:frame_bytes])]
    for start in range(frame_bytes, len(block), frame_bytes):
        piece = block[start : start + frame_bytes]
        last = start + frame_bytes >= len(block)
        parts.append(frame(CONTINUATION, END_HEADERS if last else 0, stream_id, piece))
    return b"".join(parts)


def response_frames(stream_id: int, head: bytes, body: bytes, trailers: bytes) -> bytes:
    """Return the three frames of a response whose parts fit into one frame each."""
    return b"".join(
        (
            _SHORT_HEADER(len(head), HEADERS, END_HEADERS, stream_id),
            head,
            _SHORT_HEADER(len(body), DATA, 0, stream_id),
            body,
            _SHORT_HEADER(len(trailers), HEADERS, END_HEADERS | END_STREAM, stream_id),
            trailers,
        )
    )


def without_padding(flags: int, payload: bytes) -> bytes:
    """Return the payload of a DATA or HEADERS frame without its padding."""
    if not flags & PADDED:
        return payload
    if not payload or payload[0] >= len(payload):
        raise protocol_error("padding is longer than its frame")
    return payload[1 : len(payload) - payload[0]]
