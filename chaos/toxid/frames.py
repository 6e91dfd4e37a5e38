"""The ``frames`` toxic: treats messages between members as a network treats datagrams.

It parses the frames of the native engine's peer connections (``consensus.transport.codec``), and
changes only what Raft tolerates: neither the first frame of a connection, its handshake, nor
connections that transfer a snapshot, which must arrive in order. It affects only connections that
began after it was added, as it must see them from the first byte.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator

import attrs

from chaos.toxid.link import Stage
from chaos.toxid.toxics import ToxicBehaviour, is_probability
from consensus.transport import wire_pb2 as wire
from consensus.transport.codec import PREFIX_BYTES, BadFrame, unpack, unpack_prefix


@attrs.define(slots=True)
class Frames(ToxicBehaviour):
    """Drop, duplicate and reorder whole frames, each with its probability.

    A duplicated or reordered frame comes after at most ``late`` others.
    """

    type = "frames"

    drop: float = attrs.field(default=0.0, validator=is_probability)
    duplicate: float = attrs.field(default=0.0, validator=is_probability)
    reorder: float = attrs.field(default=0.0, validator=is_probability)
    late: int = 5

    def __attrs_post_init__(self) -> None:
        if self.late < 1:
            raise ValueError("late must be at least 1")

    async def apply(self, data: bytes, read_at_s: float, stage: Stage) -> AsyncIterator[bytes]:
        if stage.state is None:
            stage.state = _Connection(passthrough=not stage.fresh)
        for part in stage.state.receive(data, self, stage):
            yield part

    async def end(self, stage: Stage) -> list[bytes]:
        return list(stage.state.flush()) if stage.state else []


class _Connection:
    """The frames of one direction of one connection."""

    def __init__(self, passthrough: bool) -> None:
        self._passthrough = passthrough
        self._has_handshake = False
        self._partial = bytearray()
        self._delayed: list[tuple[int, bytes]] = []
        self._frames = 0

    def receive(self, data: bytes, toxic: Frames, stage: Stage) -> Iterator[bytes]:
        """Yield what is to be forwarded after ``data`` arrived."""
        if self._passthrough:
            yield data
            return
        self._partial += data
        while not self._passthrough and (frame := self._next_frame()) is not None:
            if self._has_handshake:
                yield from self._apply_faults(frame, toxic, stage)
            else:
                self._has_handshake = True
                self._passthrough = not _begins_messages(frame)
                yield frame
        if self._passthrough:
            yield from self.flush()

    def flush(self) -> Iterator[bytes]:
        """Yield all delayed frames and the incomplete one."""
        for _, frame in self._delayed:
            yield frame
        self._delayed = []
        if self._partial:
            yield bytes(self._partial)
            self._partial = bytearray()

    def _next_frame(self) -> bytes | None:
        if len(self._partial) < PREFIX_BYTES:
            return None
        try:
            length, _ = unpack_prefix(bytes(self._partial[:PREFIX_BYTES]))
        except BadFrame:
            self._passthrough = True
            return None
        end = PREFIX_BYTES + length
        if len(self._partial) < end:
            return None
        frame = bytes(self._partial[:end])
        del self._partial[:end]
        return frame

    def _apply_faults(self, frame: bytes, toxic: Frames, stage: Stage) -> Iterator[bytes]:
        rng = stage.rng
        dropped, duplicated, reordered = (
            rng.random() < probability
            for probability in (toxic.drop, toxic.duplicate, toxic.reorder)
        )
        if dropped or duplicated or reordered:
            stage.touched()
        due = self._frames + rng.randint(1, toxic.late)
        if not dropped and (duplicated or reordered):
            self._delayed.append((due, frame))
        if not dropped and not reordered:
            yield frame
        self._frames += 1
        yield from [late for due, late in self._delayed if due <= self._frames]
        self._delayed = [(due, late) for due, late in self._delayed if due > self._frames]


def _begins_messages(frame: bytes) -> bool:
    """Return whether a first frame (a Hello or a Welcome) begins a connection for messages."""
    checksum = unpack_prefix(frame[:PREFIX_BYTES])[1]
    try:
        envelope = unpack(frame[PREFIX_BYTES:], checksum)
    except BadFrame:
        return False
    return envelope.WhichOneof("body") == "hello" and (
        envelope.hello.purpose == wire.Hello.MESSAGES
    )
