"""The toxics: what each does to the bytes of one direction.

Names, attributes and effects are those of Toxiproxy 2.12 (section "Toxics" of its README).
``packet_loss`` follows a later version: it drops whole chunks, so that the receiver gets damaged
data, not a retransmission. ``retransmit``, ``corrupt`` and ``frames`` (see ``frames.py``) are
additions. All random choices come from the stage's generator.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from random import Random
from typing import Any, ClassVar, Final

import attrs

from chaos.toxid.link import Behaviour, Stage, StreamEnded

Data = bytes
BANDWIDTH_SLICE_MS: Final = 100
"""``bandwidth`` sends portions of this many milliseconds."""


def is_probability(_: object, attribute: attrs.Attribute[float], value: float) -> None:
    if not 0.0 <= value <= 1.0:
        raise ValueError(f"{attribute.name} must be between 0 and 1")


@attrs.define(slots=True)
class ToxicBehaviour(Behaviour):
    """A behaviour with attributes, all numbers that are not negative."""

    type: ClassVar[str]
    """The toxic's type in the API."""


@attrs.define(slots=True)
class Noop(ToxicBehaviour):
    """Forward all data unchanged."""

    type = "noop"


@attrs.define(slots=True)
class Latency(ToxicBehaviour):
    """Delay every chunk by ``latency`` +- ``jitter`` milliseconds."""

    type = "latency"
    chunks_max = 1024

    latency: int = 0
    jitter: int = 0

    async def apply(self, data: bytes, read_at_s: float, stage: Stage) -> AsyncIterator[bytes]:
        delay_ms = self.latency
        if self.jitter > 0:
            delay_ms += stage.rng.randrange(-self.jitter, self.jitter)
        stage.touched()
        await stage.sleep_until(read_at_s + delay_ms / 1000)
        yield data


@attrs.define(slots=True)
class Bandwidth(ToxicBehaviour):
    """Forward at most ``rate`` kilobytes per second. With rate 0 nothing passes."""

    type = "bandwidth"

    rate: int = 0

    async def apply(self, data: bytes, read_at_s: float, stage: Stage) -> AsyncIterator[bytes]:
        stage.touched()
        size = self.rate * BANDWIDTH_SLICE_MS
        while data:
            seconds = len(data[:size]) / (self.rate * 1000) if self.rate else 3600.0
            if await stage.sleep(seconds):
                break
            if size:
                yield data[:size]
                data = data[size:]
        if data:
            yield data


@attrs.define(slots=True)
class SlowClose(ToxicBehaviour):
    """Delay the end of the stream by ``delay`` milliseconds."""

    type = "slow_close"

    delay: int = 0

    async def end(self, stage: Stage) -> list[bytes]:
        if not stage.removed:
            stage.touched()
            await stage.sleep(self.delay / 1000)
        return []


@attrs.define(slots=True)
class Timeout(ToxicBehaviour):
    """Discard all data; close after ``timeout`` milliseconds without any (0: never).

    Removing the toxic closes the connections, as data are missing.
    """

    type = "timeout"

    timeout: int = 0

    @property
    def idle_timeout_s(self) -> float | None:
        return self.timeout / 1000 or None

    async def apply(self, data: bytes, read_at_s: float, stage: Stage) -> AsyncIterator[bytes]:
        stage.touched()
        return
        yield  # makes this a generator

    async def end(self, stage: Stage) -> list[bytes]:
        raise StreamEnded


@attrs.define(slots=True)
class ResetPeer(ToxicBehaviour):
    """Reset (TCP RST) both ends ``timeout`` milliseconds after the first data or end of stream."""

    type = "reset_peer"

    timeout: int = 0

    async def apply(self, data: bytes, read_at_s: float, stage: Stage) -> AsyncIterator[bytes]:
        await self.end(stage)
        yield data

    async def end(self, stage: Stage) -> list[bytes]:
        if not stage.removed:
            await stage.sleep(self.timeout / 1000)
            stage.reset_on_close = True
            stage.touched()
            raise StreamEnded
        return []


@attrs.define(slots=True)
class Slicer(ToxicBehaviour):
    """Cut data into pieces of ``average_size`` +- ``size_variation`` bytes, ``delay`` us apart.

    The event loop's timers have a resolution of a millisecond.
    """

    type = "slicer"

    average_size: int = 0
    size_variation: int = 0
    delay: int = 0

    def __attrs_post_init__(self) -> None:
        if self.size_variation and self.size_variation >= self.average_size:
            raise ValueError("size_variation must be less than average_size")

    async def apply(self, data: bytes, read_at_s: float, stage: Stage) -> AsyncIterator[bytes]:
        interrupted = False
        while data and not interrupted:
            size = max(1, self.average_size)
            if self.size_variation:
                size += stage.rng.randrange(-self.size_variation, self.size_variation)
            yield data[:size]
            data = data[size:]
            if data:
                stage.touched()
                interrupted = await stage.sleep(self.delay / 1_000_000)
        if data:
            yield data


@attrs.define(slots=True)
class LimitData(ToxicBehaviour):
    """Close the connection after ``bytes`` bytes."""

    type = "limit_data"

    bytes: int = 0

    async def apply(self, data: Data, read_at_s: float, stage: Stage) -> AsyncIterator[Data]:
        sent = stage.state or 0
        data = data[: max(0, self.bytes - sent)]
        if data:
            yield data
        stage.state = sent + len(data)
        if stage.state >= self.bytes:
            stage.touched()
            raise StreamEnded


@attrs.define(slots=True)
class PacketLoss(ToxicBehaviour):
    """Drop a chunk with probability ``loss_rate``, increased by ``correlation`` after a drop."""

    type = "packet_loss"

    loss_rate: float = attrs.field(default=0.1, validator=is_probability)
    correlation: float = attrs.field(default=0.0, validator=is_probability)

    async def apply(self, data: bytes, read_at_s: float, stage: Stage) -> AsyncIterator[bytes]:
        probability = self.loss_rate + (self.correlation if stage.state else 0.0)
        stage.state = stage.rng.random() < probability
        if stage.state:
            stage.touched()
        else:
            yield data


@attrs.define(slots=True)
class Retransmit(ToxicBehaviour):
    """Delay a chunk by ``delay`` ms with probability ``loss_rate``, as a lost TCP segment does."""

    type = "retransmit"

    loss_rate: float = attrs.field(default=0.1, validator=is_probability)
    delay: int = 200

    async def apply(self, data: bytes, read_at_s: float, stage: Stage) -> AsyncIterator[bytes]:
        if stage.rng.random() < self.loss_rate:
            stage.touched()
            await stage.sleep(self.delay / 1000)
        yield data


@attrs.define(slots=True)
class Corrupt(ToxicBehaviour):
    """Flip one bit of a chunk with probability ``rate``."""

    type = "corrupt"

    rate: float = attrs.field(default=0.01, validator=is_probability)

    async def apply(self, data: bytes, read_at_s: float, stage: Stage) -> AsyncIterator[bytes]:
        damaged = bytearray(data)
        if stage.rng.random() < self.rate:
            stage.touched()
            damaged[stage.rng.randrange(len(data))] ^= 1 << stage.rng.randrange(8)
        yield bytes(damaged)


TOXICS: Final[tuple[type[ToxicBehaviour], ...]] = (
    *(Noop, Latency, Bandwidth, SlowClose, Timeout, ResetPeer, Slicer, LimitData),
    *(PacketLoss, Retransmit, Corrupt),
)


def build(
    kind: type[ToxicBehaviour], attributes: Mapping[str, Any], base: ToxicBehaviour | None = None
) -> ToxicBehaviour:
    """Create a behaviour; raise ValueError for a bad attribute. Missing ones are ``base``'s."""
    fields = attrs.fields_dict(kind)
    attributes = {name.lower(): value for name, value in attributes.items()}
    for name, value in attributes.items():
        if name not in fields:
            raise ValueError(
                f"{kind.type} has no attribute {name!r}; it has {', '.join(sorted(fields))}"
            )
        if isinstance(value, bool) or not isinstance(value, (int, float)):
            raise ValueError(f"{name} must be a number, not {value!r}")
        if isinstance(value, float) and not isinstance(fields[name].default, float):
            raise ValueError(f"{name} must be a whole number, not {value!r}")
        if value < 0:
            raise ValueError(f"{name} must not be negative, not {value!r}")
    return kind(**{**(attrs.asdict(base) if base else {}), **attributes})


@attrs.define(slots=True)
class Toxic:
    """A toxic of the API: a behaviour, a direction, and the share of links that it affects."""

    name: str
    stream: str
    toxicity: float
    behaviour: ToxicBehaviour

    @property
    def direction(self) -> str:
        """``stream`` in lower case; the API returns it as the client wrote it."""
        return self.stream.lower()

    def choose(self, rng: Random) -> Behaviour:
        """Return the behaviour, or by the toxicity one that does nothing."""
        return self.behaviour if rng.random() < self.toxicity else Behaviour()

    def as_json(self) -> dict[str, Any]:
        return {
            "attributes": attrs.asdict(self.behaviour),
            "name": self.name,
            "type": self.behaviour.type,
            "stream": self.stream,
            "toxicity": self.toxicity,
        }
