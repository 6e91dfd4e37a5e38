"""The protocol of Python clients: many concurrent requests on one connection to the client port.

The client sends ``UPGRADE_REQUEST``. A member answers ``UPGRADE_RESPONSE``; after any other answer
the client uses the routes of ``docs/library/HTTP.md``. Then both send frames: two little-endian
32-bit lengths, a JSON list, and bytes.

| request | bytes | answer |
|---|---|---|
| ``[id, "propose", timeout_s, lengths]`` | commands | ``[term, index, result]`` or error of each |
| ``[id, "query", timeout_s, consistency, ...]`` | the query | its result |
| ``[id, "poll", timeout_s, ...]``, see ``Poll`` | the query | items and cursor |
| ``[id, "describe", timeout_s]`` | | ``machines``, ``has_leader``, and more |
| ``[id, "cancel", 0]`` | | none; it ends the request ``id`` |

A response is ``[id, clock_ms, answer, error]``. ``clock_ms`` is null unless the group deduplicates
commands. Results and errors are those of ``wire``.

A query may have ``group_timeout_s`` (see ``Node.query``) after its consistency. If ``true``
follows, the member sends the text of an ``EncodedResult`` as the bytes of the response, because
escaping it for JSON takes a quarter of the time of a page.

In a description, ``busy_with`` is null, or the length and the checksum of a long query, without the
name of its machine, for which the member's other calls wait. With ``answers_alone``, a member that
reports no leader still finishes serializable queries.

While a request is still arriving, a member sends a *receipt* at intervals. That is a response
with the ID ``RECEIPT_NUMBER``, which no request has. Its answer is null, or the seconds that the
rest of the request will need at the speed so far.
"""

from __future__ import annotations

import asyncio
import json
import struct
import zlib
from typing import Any, Final, cast

from consensus.codec.plain import dumps_acyclic
from consensus.runtime.net.connections import set_tcp_timeout
from consensus.runtime.system import forksafety

_UPGRADE: Final = b"Upgrade: raftyard-calls/1\r\nConnection: Upgrade\r\n"
UPGRADE_REQUEST: Final = b"GET /calls HTTP/1.1\r\n" + _UPGRADE
"""Followed by further headers and an empty line."""
UPGRADE_RESPONSE: Final = b"HTTP/1.1 101 Switching Protocols\r\n" + _UPGRADE + b"\r\n"

DEAD_HOST_S: Final = 60.0
"""Seconds after which a connection to a host that has disappeared is closed."""
RECEIPT_NUMBER: Final = -1

_LENGTHS: Final = struct.Struct("<II")
_parse: Final = json.JSONDecoder().raw_decode  # ``json.loads`` takes twice as long


def encode_frame(fields: list[Any], data: bytes = b"") -> bytes:
    """Return a frame."""
    text = dumps_acyclic(fields).encode()
    return b"".join((_LENGTHS.pack(len(text), len(data)), text, data))


def query_digest(request: bytes) -> list[int]:
    """Return the value of ``busy_with`` for a query."""
    return [len(request), zlib.crc32(request)]


class MalformedFrame(ValueError):
    """The other end does not follow the protocol."""


class FrameProtocol(asyncio.Protocol):
    """One end of a connection. It is closed when a frame is malformed or too long."""

    text_bytes_max = data_bytes_max = 2**32
    frame_errors: tuple[type[Exception], ...] = (ValueError, TypeError, RecursionError)
    """The exceptions that mean a malformed frame."""
    transport: asyncio.Transport

    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        self.received = bytearray()
        self.upgraded = False
        self.unsent = bytearray()
        self._skipped_bytes = 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        forksafety.close_connection_in_children(transport)

    def data_received(self, data: bytes) -> None:
        if self._skipped_bytes:
            skipped = min(self._skipped_bytes, len(data))
            self._skipped_bytes -= skipped
            data = data[skipped:]
        self.received += data
        if not self.upgraded:
            self.read_upgrade()
            if self.upgraded:
                set_tcp_timeout(self.transport, DEAD_HOST_S)
        try:
            while self.upgraded and self.received and self._read_frame():
                pass
        except self.frame_errors:
            self.transport.abort()

    def read_upgrade(self) -> None:
        """Take the HTTP header from ``received`` and set ``upgraded``, once it is complete."""
        raise NotImplementedError

    def frame_received(self, fields: list[Any], data: bytes) -> None:
        """Handle a frame; raise ``ValueError`` or ``TypeError`` if it is malformed."""
        raise NotImplementedError

    def send(self, frame: bytes) -> None:
        """Write a frame together with the others of this event-loop iteration."""
        if not self.unsent:
            self.loop.call_soon(self.flush)
        self.unsent += frame

    def flush(self) -> None:
        """Write the frames now."""
        unsent, self.unsent = self.unsent, bytearray()
        if unsent and not self.transport.is_closing():
            self.transport.write(unsent)

    def skip_frame(self) -> Any:
        """Discard the unfinished frame, also the part that arrives later; return its list.

        Raises:
            ValueError: the list has not arrived completely.
        """
        received, self.received = self.received, bytearray()
        text_bytes, data_bytes = _LENGTHS.unpack_from(received)
        middle = _LENGTHS.size + text_bytes
        if not self.upgraded or len(received) < middle:
            raise ValueError("the frame cannot be skipped")
        self._skipped_bytes = middle + data_bytes - len(received)
        return json.loads(received[_LENGTHS.size : middle])

    def missing_bytes(self) -> int:
        """Return the size of the rest of the unfinished frame; 0 if it is not known yet."""
        if len(self.received) < _LENGTHS.size:
            return 0
        text_bytes, data_bytes = _LENGTHS.unpack_from(self.received)
        return int(_LENGTHS.size + text_bytes + data_bytes - len(self.received))

    def _read_frame(self) -> bool:
        received = self.received
        if len(received) < _LENGTHS.size:
            return False
        text_bytes, data_bytes = _LENGTHS.unpack_from(received)
        if text_bytes > self.text_bytes_max or data_bytes > self.data_bytes_max:
            raise MalformedFrame("the frame is too long")
        middle = _LENGTHS.size + text_bytes
        end = middle + data_bytes
        if len(received) < end:
            return False
        text = received[_LENGTHS.size : middle].decode()
        data = bytes(memoryview(received)[middle:end])  # a slice would be a second copy
        del received[:end]
        fields, parsed = _parse(text)
        if parsed != len(text):
            raise MalformedFrame("the frame has text after its list")
        self.frame_received(fields, data)
        return True
