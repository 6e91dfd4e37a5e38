"""Counters of an engine (see ``Engine.stats``) and of a member's calls, for metrics."""

from __future__ import annotations

import bisect
from collections.abc import Mapping
from typing import Final

import attrs

from consensus.types import NodeId

DURATION_BOUNDS_S: Final = tuple(0.001 * 2**power for power in range(14))
"""Upper bounds of the buckets, 1 ms to 8.192 s (those of etcd's disk metrics)."""
ROUND_TRIP_BOUNDS_S: Final = tuple(0.0001 * 2**power for power in range(16))
"""0.1 ms to 3.3 s (those of etcd's round trip times)."""


class Durations:
    """A histogram of durations in seconds; the last of ``counts`` has no upper bound."""

    __slots__ = ("bounds_s", "counts", "sum_s")

    def __init__(self, bounds_s: tuple[float, ...] = DURATION_BOUNDS_S) -> None:
        self.bounds_s = bounds_s
        self.counts = [0] * (len(bounds_s) + 1)
        self.sum_s = 0.0

    def observe(self, seconds: float, count: int = 1) -> None:
        """Add ``count`` events, of which each took so long."""
        self.counts[bisect.bisect_left(self.bounds_s, seconds)] += count
        self.sum_s += seconds * count


@attrs.frozen(slots=True)
class CallStats:
    """How long the calls took that one member has received, whatever their outcome."""

    commands: Durations = attrs.field(factory=lambda: Durations(ROUND_TRIP_BOUNDS_S))
    queries: Durations = attrs.field(factory=lambda: Durations(ROUND_TRIP_BOUNDS_S))


@attrs.define(slots=True)
class PeerTraffic:
    """The connection to a peer and its traffic since the start of this process."""

    sent_bytes: int = 0
    received_bytes: int = 0
    send_failures: int = 0
    connected: bool = False
    disconnects: int = 0
    round_trips: Durations = attrs.field(factory=lambda: Durations(ROUND_TRIP_BOUNDS_S), eq=False)


@attrs.frozen(slots=True)
class EngineStats:
    """Durations of log syncs, and traffic by peer, as far as the engine counts them."""

    log_syncs: Durations | None = None
    peers: Mapping[NodeId, PeerTraffic] = attrs.field(factory=dict)
    late_heartbeats: int = 0
    """Heartbeats that this member, as the leader, has sent a whole interval late or more."""
