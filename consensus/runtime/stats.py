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
    """A histogram of durations in seconds.

    Attributes:
        bounds_s: the inclusive upper bound of each bucket, in ascending order.
        counts: the number of events in each bucket, not cumulative. It has one more item than
            ``bounds_s``, for the events above the last bound.
        sum_s: the total duration of all events.
    """

    __slots__ = ("bounds_s", "counts", "sum_s")

    def __init__(self, bounds_s: tuple[float, ...] = DURATION_BOUNDS_S) -> None:
        self.bounds_s = bounds_s
        self.counts = [0] * (len(bounds_s) + 1)
        self.sum_s = 0.0

    def observe(self, seconds: float, count: int = 1) -> None:
        """Record ``count`` events that each took ``seconds``."""
        self.counts[bisect.bisect_left(self.bounds_s, seconds)] += count
        self.sum_s += seconds * count


@attrs.frozen(slots=True)
class CallStats:
    """How long the calls took that one member has received, whatever their outcome."""

    commands: Durations = attrs.field(factory=lambda: Durations(ROUND_TRIP_BOUNDS_S))
    queries: Durations = attrs.field(factory=lambda: Durations(ROUND_TRIP_BOUNDS_S))


@attrs.define(slots=True)
class PeerTraffic:
    """Connection and traffic statistics for one peer since this process started."""

    sent_bytes: int = 0
    """Bytes of messages that were handed to the connection. They may not have arrived."""
    received_bytes: int = 0
    """Bytes that have arrived from the peer."""
    send_failures: int = 0
    """Messages that were dropped because there was no connection, or its buffer was full."""
    connected: bool = False
    """Whether this member's connection to the peer is open now."""
    disconnects: int = 0
    """How many times the connection to the peer has been closed or lost."""
    round_trips: Durations = attrs.field(factory=lambda: Durations(ROUND_TRIP_BOUNDS_S), eq=False)
    """The round-trip times of pings to the peer."""
    received_s: float | None = attrs.field(default=None, eq=False)
    """The ``time.monotonic()`` value when data last arrived, or None if none has arrived."""
    accepted_connections: int = attrs.field(default=0, eq=False)
    """How many connections the peer has opened to send messages to this member."""


@attrs.frozen(slots=True)
class EngineStats:
    """The state of an engine's disk and peers. Each default means that the engine cannot tell."""

    log_syncs: Durations | None = None
    """How long each sync of the log to disk took; None if the engine does not measure it."""
    peers: Mapping[NodeId, PeerTraffic] = attrs.field(factory=dict)
    """The traffic with each other member, by its id; empty if the engine does not count it."""
    late_heartbeats: int = 0
    """The number of heartbeats that this member, as leader, sent at least one interval late."""
    unsynced_s: float | None = None
    """The age of the oldest write to the log that is not synced yet; None if there is no such
    write."""
    members_behind: frozenset[NodeId] = frozenset()
    """On the leader, the members that have not stored the log as it was several election timeouts
    ago. They may be down, and may include the leader."""
    members_awaiting_snapshot: frozenset[NodeId] = frozenset()
    """On the leader, the members that can catch up only through a snapshot."""
