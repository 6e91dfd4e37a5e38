"""Transfers a snapshot on its own connection, and resumes an interrupted transfer.

    sender                              receiver
    Snapshot (id, metadata)
                                        snapshot_offset, or Welcome with a refusal
    snapshot_chunk ...
    SnapshotEnd (size, checksum)
                                        Welcome, with a refusal or none

Two snapshots with the same id have the same data. A receiver that has the beginning of one asks for
the rest. Size and checksum are those of the whole data.

The sender also leads its group on the same event loop. So it pauses after each chunk, to keep
commands fast, unless the transfer becomes urgent or takes too long: see ``send_snapshot``.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from typing import Final, Protocol

from consensus.errors import ConsensusError, SnapshotRefused
from consensus.runtime.checksums import extend_crc32c
from consensus.transport import wire_pb2 as wire
from consensus.transport.codec import (
    FRAME_BYTES_MAX,
    PREFIX_BYTES,
    BadFrame,
    pack,
    unpack,
    unpack_prefix,
)

STALL_TIMEOUT_S: Final = 10.0
"""A transfer without progress for this time is interrupted."""

CHUNK_BYTES_MAX: Final = 1024 * 1024
"""Bytes of a snapshot in one frame."""

PAUSE_RATIO: Final = 2.0
"""Length of a pause per time spent on a chunk: the transfer uses a third of the loop's time."""

PAUSE_MAX_S: Final = 0.25
"""Longest pause; the receiver must not time out."""

PAUSING_MAX_S: Final = 120.0
"""After this time the sender makes no more pauses, because the snapshot uses memory."""

KEEPALIVE_S: Final = 1.0
"""Interval of empty chunks while the sender skips data that the receiver has."""

TLS_HANDSHAKE: Final = b"\x16\x03"
"""The first bytes of a TLS connection."""

STALLED_DISK: Final = "this member's disk accepted no data"


Scale = Callable[[float], float]


class SnapshotSink(Protocol):
    """Stores the data of one transfer. All methods but ``close`` may raise ``ConsensusError``."""

    @property
    def offset(self) -> int:
        """Number of bytes that earlier transfers have brought."""

    def write(self, chunk: bytes) -> None: ...

    def finish(self, size: int, checksum: int) -> None:
        """Verify the whole data, and install the snapshot."""

    async def drain(self) -> None:
        """Wait until the disk can take more data; after ``finish``, until it has all of it."""

    def close(self) -> None: ...


async def send_snapshot(
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
    term: int,
    header: wire.Snapshot,
    chunks: Iterator[bytes],
    is_urgent: Callable[[], bool] = lambda: False,
    scale: Scale = float,
) -> None:
    """Send the part of a snapshot that the receiver does not have.

    Args:
        chunks: the whole data.
        is_urgent: whether to continue without a pause.
        scale: adapts ``STALL_TIMEOUT_S`` to the election timeout.

    Raises:
        SnapshotRefused: the receiver refused it, or received damaged data.
    """
    _write(writer, wire.Envelope(term=term, snapshot=header))
    answer = await _in_time(read_envelope(reader), "it gave no answer", scale)
    if answer.WhichOneof("body") != "snapshot_offset":
        raise SnapshotRefused(answer.welcome.refusal or "no reason was given")
    received = answer.snapshot_offset
    size = checksum = 0
    clock = time.monotonic  # uvloop's clock does not advance within a turn
    first = began = sent = clock()
    for chunk in _bounded(chunks):
        checksum = extend_crc32c(checksum, chunk)
        begins, size = size, size + len(chunk)
        new = chunk[max(0, received - begins) :]
        if new or clock() >= sent + KEEPALIVE_S:
            _write(writer, wire.Envelope(snapshot_chunk=new))
            sent = clock()
        pause_s = min(PAUSE_RATIO * (clock() - began), PAUSE_MAX_S)
        await _in_time(writer.drain(), "it accepted no data", scale)
        began = clock()
        await asyncio.sleep(0 if began > first + PAUSING_MAX_S or is_urgent() else pause_s)
        began = clock()
    _write(writer, wire.Envelope(snapshot_end=wire.SnapshotEnd(size=size, checksum=checksum)))
    answer = await _in_time(read_envelope(reader), "it did not confirm the snapshot", scale)
    if answer.WhichOneof("body") != "welcome" or answer.welcome.refusal:
        raise SnapshotRefused(answer.welcome.refusal or "no reason was given")


async def receive_snapshot(
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
    begin: Callable[[int, wire.Snapshot], SnapshotSink],
    scale: Scale = float,
) -> None:
    """Receive the missing part of a snapshot.

    ``begin`` gets the sender's term and the header, and may raise ``ConsensusError`` to refuse.
    """
    refusal = ""
    try:
        await _receive(reader, writer, begin, scale)
    except ConsensusError as error:
        refusal = str(error)
    _write(writer, wire.Envelope(welcome=wire.Welcome(refusal=refusal)))
    await _in_time(writer.drain(), "it did not accept the answer", scale)


async def _receive(
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
    begin: Callable[[int, wire.Snapshot], SnapshotSink],
    scale: Scale,
) -> None:
    first = await _in_time(read_envelope(reader), "it sent nothing", scale)
    if first.WhichOneof("body") != "snapshot":
        raise BadFrame("a snapshot connection did not begin with a snapshot's header")
    sink = begin(first.term, first.snapshot)
    try:
        await _in_time(sink.drain(), STALLED_DISK, scale)
        _write(writer, wire.Envelope(snapshot_offset=sink.offset))
        while True:
            envelope = await _in_time(read_envelope(reader), "it sent nothing", scale)
            match envelope.WhichOneof("body"):
                case "snapshot_chunk":
                    sink.write(envelope.snapshot_chunk)
                    await _in_time(sink.drain(), STALLED_DISK, scale)
                case "snapshot_end":
                    sink.finish(envelope.snapshot_end.size, envelope.snapshot_end.checksum)
                    await _in_time(sink.drain(), STALLED_DISK, scale)
                    return
                case other:
                    raise BadFrame(f"{other} in the middle of a snapshot")
    finally:
        sink.close()


async def read_envelope(
    reader: asyncio.StreamReader, bytes_max: int = FRAME_BYTES_MAX
) -> wire.Envelope:
    """Read one frame of at most ``bytes_max`` bytes."""
    prefix = await reader.readexactly(PREFIX_BYTES)
    length, checksum = unpack_prefix(prefix)
    if length > bytes_max:
        if prefix.startswith(TLS_HANDSHAKE):
            raise BadFrame("the peer speaks TLS, and this member does not")
        raise BadFrame(f"a frame of {length} bytes; at most {bytes_max} are allowed here")
    return unpack(await reader.readexactly(length), checksum)


def _write(writer: asyncio.StreamWriter, envelope: wire.Envelope) -> None:
    if writer.is_closing():  # uvloop would raise RuntimeError
        raise ConnectionResetError("the connection has ended")
    writer.write(pack(envelope))


def _bounded(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Split the chunks of a state machine, which may have any length, for frames."""
    for chunk in chunks:
        for start in range(0, max(1, len(chunk)), CHUNK_BYTES_MAX):
            yield chunk if len(chunk) <= CHUNK_BYTES_MAX else chunk[start : start + CHUNK_BYTES_MAX]


async def _in_time[Answer](work: Awaitable[Answer], otherwise: str, scale: Scale) -> Answer:
    timeout_s = scale(STALL_TIMEOUT_S)
    try:
        async with asyncio.timeout(timeout_s):
            return await work
    except TimeoutError:
        raise OSError(f"{otherwise} for {timeout_s:g} s") from None
