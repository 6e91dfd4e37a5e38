"""Transfer of a snapshot over a socket."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from itertools import count
from types import SimpleNamespace

import pytest

from consensus.errors import SnapshotRefused
from consensus.storage.records import crc32c
from consensus.transport import streams
from consensus.transport import wire_pb2 as wire
from consensus.transport.codec import BadFrame, pack
from consensus.transport.streams import read_envelope, receive_snapshot, send_snapshot

Pipe = tuple[asyncio.StreamReader, asyncio.StreamWriter]

HEADER = wire.Snapshot(id=b"a/1/1", index=50, term=2)
CHUNKS = [bytes([number]) * 100 for number in range(10)]
DATA = b"".join(CHUNKS)
REAL_SLEEP = asyncio.sleep


class Kept:
    """A receiver that has the beginning of a snapshot."""

    def __init__(self, have: int, refusal: str = "") -> None:
        self.offset = have
        self.refusal = refusal
        self.came: list[bytes] = []
        self.finished: tuple[int, int] | None = None
        self.closed = 0

    def begin(self, term: int, header: wire.Snapshot) -> Kept:
        assert (term, header) == (2, HEADER)
        if self.refusal == "begin":
            raise SnapshotRefused("already at index 60")
        return self

    def write(self, chunk: bytes) -> None:
        if self.refusal == "write":
            raise SnapshotRefused("another stream has replaced this one")
        self.came.append(chunk)

    def finish(self, size: int, checksum: int) -> None:
        if self.refusal == "finish":
            raise SnapshotRefused("the received data are damaged")
        self.finished = (size, checksum)

    async def drain(self) -> None:
        pass

    def close(self) -> None:
        self.closed += 1


@asynccontextmanager
async def receiving(sink: Kept) -> AsyncIterator[Pipe]:
    """The sender's end of a connection whose other end receives into ``sink``."""
    attended: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    async def attend(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            await receive_snapshot(reader, writer, sink.begin)
            attended.set_result(None)
        except Exception as error:
            attended.set_exception(error)
        finally:
            writer.close()

    async with await asyncio.start_server(attend, "127.0.0.1", 0) as server:
        reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
        try:
            yield reader, writer
        finally:
            writer.close()
            await attended


@pytest.mark.parametrize("have", [0, 1, 100, 250, 999, 1000])
async def test_only_missing_data_are_sent(have: int) -> None:
    sink = Kept(have)
    async with receiving(sink) as (reader, writer):
        await send_snapshot(reader, writer, 2, HEADER, iter(CHUNKS))
    assert b"".join(sink.came) == DATA[have:]
    assert sink.finished == (len(DATA), crc32c(DATA)), "size and checksum are of all of it"
    assert sink.closed == 1


async def test_sender_that_skips_data_sends_keepalives(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(streams, "KEEPALIVE_S", 0.0)
    sink = Kept(900)
    async with receiving(sink) as (reader, writer):
        await send_snapshot(reader, writer, 2, HEADER, iter(CHUNKS))
    assert sink.came == [b""] * 9 + [DATA[900:]]


class SlowChunks:
    """Chunks that need CPU time; ``worked_s`` is the time of all."""

    def __init__(self, each_s: float) -> None:
        self.worked_s = 0.0
        self._each_s = each_s

    def chunks(self) -> Iterator[bytes]:
        for chunk in CHUNKS:
            began = time.monotonic()
            while time.monotonic() < began + self._each_s:
                pass
            self.worked_s += time.monotonic() - began
            yield chunk


async def pauses_of(work: SlowChunks, hurries: Callable[[], bool] = lambda: False) -> list[float]:
    """Send the chunks, and return the pause after each one in seconds."""
    slept: list[float] = []

    async def sleep(delay_s: float) -> None:
        slept.append(delay_s)
        await REAL_SLEEP(0)

    sink = Kept(0)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(streams.asyncio, "sleep", sleep)
        async with receiving(sink) as (reader, writer):
            await send_snapshot(reader, writer, 2, HEADER, work.chunks(), hurries)
    assert b"".join(sink.came) == DATA
    return slept


async def test_sender_pauses_longer_than_it_works() -> None:
    work = SlowChunks(0.005)
    slept = await pauses_of(work)
    assert len(slept) == len(CHUNKS)
    assert sum(slept) >= streams.PAUSE_RATIO * work.worked_s


async def test_longest_pause_after_a_slow_chunk(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(streams, "PAUSE_MAX_S", 0.001)
    assert set(await pauses_of(SlowChunks(0.005))) == {0.001}


async def test_urgent_sender_does_not_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    assert not any(await pauses_of(SlowChunks(0.001), lambda: True))
    looks = count()
    clock = SimpleNamespace(monotonic=lambda: next(looks) / 1000)  # a millisecond a look
    monkeypatch.setattr(streams, "time", clock)
    monkeypatch.setattr(streams, "PAUSING_MAX_S", 0.02)
    slept = await pauses_of(SlowChunks(0.0))
    assert slept[0] > 0
    assert slept[-1] == 0


@pytest.mark.parametrize(
    ("refusal", "reason"),
    [("begin", "already at index 60"), ("finish", "the received data are damaged")],
)
async def test_refusal_has_a_reason(refusal: str, reason: str) -> None:
    sink = Kept(0, refusal)
    async with receiving(sink) as (reader, writer):
        with pytest.raises(SnapshotRefused, match=reason):
            await send_snapshot(reader, writer, 2, HEADER, iter(CHUNKS))
    assert sink.finished is None


async def test_stalled_transfer_ends_and_keeps_its_data(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    sink = Kept(0)
    with pytest.raises(OSError, match="it sent nothing for"):
        async with receiving(sink) as (reader, writer):
            writer.write(pack(wire.Envelope(term=2, snapshot=HEADER)))
            assert (await read_envelope(reader)).snapshot_offset == 0
            monkeypatch.setattr(streams, "STALL_TIMEOUT_S", 0.05)
            writer.write(pack(wire.Envelope(snapshot_chunk=DATA[:300])))
            assert await reader.read() == b""
    assert b"".join(sink.came) == DATA[:300]
    assert (sink.finished, sink.closed) == (None, 1)


async def test_unexpected_messages_end_a_transfer() -> None:
    sink = Kept(0)
    with pytest.raises(BadFrame, match="heartbeat in the middle of a snapshot"):
        async with receiving(sink) as (reader, writer):
            writer.write(pack(wire.Envelope(term=2, snapshot=HEADER)))
            await read_envelope(reader)
            writer.write(pack(wire.Envelope(heartbeat=wire.Heartbeat())))
            assert await reader.read() == b""
    assert sink.closed == 1
    with pytest.raises(BadFrame, match="did not begin with a snapshot's header"):
        async with receiving(Kept(0)) as (reader, writer):
            writer.write(pack(wire.Envelope(heartbeat=wire.Heartbeat())))
            assert await reader.read() == b""


async def test_limit_on_the_first_frame() -> None:
    reader = asyncio.StreamReader()
    reader.feed_data(pack(wire.Envelope(snapshot_chunk=bytes(1000))))
    with pytest.raises(BadFrame, match="at most 100 are allowed here"):
        await read_envelope(reader, 100)
    reader = asyncio.StreamReader()
    reader.feed_data(bytes.fromhex("1603010200010001fc0303"))
    with pytest.raises(BadFrame, match="the peer speaks TLS, and this member does not"):
        await read_envelope(reader, 64 * 1024)
