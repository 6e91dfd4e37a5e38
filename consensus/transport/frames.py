"""Reads and writes frames without the overhead of asyncio's streams.

``FrameReader`` is the protocol of a connection on which a peer sends messages: it passes on all
frames of each read at once, without a task.

``SocketWriter`` writes to the socket at once. A transport of uvloop would wait until the end of the
loop's turn, but a leader's entries should travel while the leader syncs its own log (thesis,
section 10.2.1). Only bytes that the socket does not accept, or that TLS must encrypt, go through
the transport.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable
from typing import Final

from consensus.runtime.stats import PeerTraffic
from consensus.runtime.system.gil import write_with_gil
from consensus.runtime.system.sockets import file_descriptor, unacknowledged_bytes
from consensus.transport import wire_pb2 as wire
from consensus.transport.codec import PREFIX_BYTES, BadFrame, pack, unpack, unpack_prefix
from consensus.types import NodeId

RECEIPT: Final = pack(wire.Envelope())
RECEIPT_INTERVAL_S: Final = 0.2


class FrameReader(asyncio.Protocol):
    """Splits received data into frames, and passes their messages to ``received``.

    Args:
        receipts: where to confirm that data arrives (see ``liveness``).
    """

    def __init__(
        self,
        sender: NodeId,
        received: Callable[[NodeId, wire.Envelope], None],
        traffic: PeerTraffic,
        receipts: asyncio.WriteTransport | None = None,
    ) -> None:
        self.traffic = traffic
        self.ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        """Done when the connection has ended."""
        self._receipts = receipts
        self._next_receipt_s = 0.0
        self._sender = sender
        self._received = received
        self._pieces: list[bytes] = []
        self._size = 0
        self._needed = PREFIX_BYTES
        self._received_bytes = 0

    @property
    def unfinished_bytes(self) -> int:
        """Length of the received part of an incomplete frame."""
        return self._size

    def data_received(self, data: bytes) -> None:
        """Pass on every complete frame; end the connection at an invalid one."""
        if self.ended.done():
            return
        self.traffic.received_bytes += len(data)
        self.traffic.received_s = now_s = time.monotonic()
        if self._receipts is not None and now_s >= self._next_receipt_s:
            self._next_receipt_s = now_s + RECEIPT_INTERVAL_S
            if not self._receipts.is_closing() and not self._receipts.get_write_buffer_size():
                self._receipts.write(self._receipt())
        self._received_bytes += len(data)
        if self._pieces or len(data) < self._needed:
            self._pieces.append(data)
            self._size += len(data)
            if self._size < self._needed:
                return  # the pieces of a long frame are joined only once
            data = b"".join(self._pieces)
            self._pieces.clear()
            self._size = 0
        try:
            self._split(data)
        except BadFrame as error:
            self.ended.set_exception(error)

    def connection_lost(self, _: Exception | None) -> None:
        if not self.ended.done():
            self.ended.set_result(None)

    def _receipt(self) -> bytes:
        if not self._pieces:
            return RECEIPT
        return pack(wire.Envelope(frame_end=self._received_bytes - self._size + self._needed))

    def _split(self, data: bytes) -> None:
        start, size = 0, len(data)
        needed = PREFIX_BYTES
        while size - start >= needed:
            length, checksum = unpack_prefix(data[start : start + PREFIX_BYTES])
            needed = PREFIX_BYTES + length
            if size - start < needed:
                break
            stop = start + needed
            self._received(self._sender, unpack(data[start + PREFIX_BYTES : stop], checksum))
            start = stop
            needed = PREFIX_BYTES
        self._needed = needed
        if start < size:
            self._pieces.append(data[start:])
            self._size = size - start


class SocketWriter:
    """Writes to a connection without waiting for the end of the loop's turn.

    Nobody else may write to the connection.
    """

    def __init__(self, transport: asyncio.WriteTransport) -> None:
        self.written_bytes = 0
        self._transport = transport
        self._descriptor = -1
        if transport.get_extra_info("ssl_object") is None:
            self._descriptor = file_descriptor(transport.get_extra_info("socket"))

    @property
    def waiting_bytes(self) -> int:
        """Bytes that the socket has not accepted yet."""
        return self._transport.get_write_buffer_size()

    @property
    def unacknowledged_bytes(self) -> int:
        """Bytes that the other machine has not acknowledged, if the system knows."""
        if self._descriptor < 0 or self._transport.is_closing():
            return self.waiting_bytes
        return self.waiting_bytes + unacknowledged_bytes(self._descriptor)

    def write(self, data: bytes) -> None:
        """Write data, and queue what cannot be written now. Ignored if the connection is lost."""
        transport = self._transport
        if transport.is_closing():
            return
        self.written_bytes += len(data)
        if self._descriptor >= 0 and not transport.get_write_buffer_size():
            try:
                written = (
                    write_with_gil(self._descriptor, data, len(data)) if write_with_gil else -1
                )
                if written < 0:  # this call raises the error
                    written = os.write(self._descriptor, data)
            except BlockingIOError:
                written = 0
            except OSError:
                transport.close()
                return
            if written == len(data):
                return
            data = data[written:]
        transport.write(data)

    def close(self) -> None:
        self._transport.close()
