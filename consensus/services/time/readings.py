"""What the leader concludes from the clocks of the members."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import NamedTuple

from consensus.quorum import quorum_size
from consensus.types import NodeId


class Reading(NamedTuple):
    """The clocks of one member at one moment.

    Args:
        term: the latest term in which its clock agreed with that of the leader; 0 if none.
        clock_ms: its reading of the group's clock.
        is_running: False if ``clock_ms`` is only the last reading before a boot of its host.
        wall_ms: its wall clock.
    """

    term: int
    clock_ms: int
    is_running: bool
    wall_ms: int

    def later(self, elapsed_ms: int) -> Reading:
        """Return the reading after some time."""
        clock_ms = self.clock_ms + elapsed_ms if self.is_running else self.clock_ms
        return self._replace(clock_ms=clock_ms, wall_ms=self.wall_ms + elapsed_ms)


class Readings:
    """The latest reading of each member. All times of arrival are of one monotonic clock."""

    def __init__(self) -> None:
        self._latest: dict[NodeId, tuple[int, Reading]] = {}

    def add(self, member: NodeId, reading: Reading, steady_ms: int) -> None:
        self._latest[member] = steady_ms, reading

    def current(self, members: Collection[NodeId], since_ms: int, steady_ms: int) -> list[Reading]:
        """Return the readings that have arrived from ``since_ms`` on, as of ``steady_ms``."""
        return [
            reading.later(steady_ms - arrived_ms)
            for member, (arrived_ms, reading) in self._latest.items()
            if member in members and arrived_ms >= since_ms
        ]


def running_clock_ms(readings: Iterable[Reading], last_term: int, term: int) -> int | None:
    """Return the time of the clock that stamped the last command, if a member still has it.

    Args:
        last_term: the term of that command.
        term: the current term.
    """
    known = [each for each in readings if each.is_running and 0 < each.term <= term]
    best = max(known, key=lambda each: (each.term, -each.clock_ms), default=None)
    return best.clock_ms if best is not None and best.term >= last_term else None


def passed_clock_ms(readings: Iterable[Reading], last_term: int, term: int) -> int:
    """Return a time that this clock has certainly reached; 0 if none is known."""
    terms = range(max(last_term, 1), term + 1)
    return max((each.clock_ms for each in readings if each.term in terms), default=0)


def majority_range(readings: Iterable[Reading], voters: int) -> tuple[int, int] | None:
    """Return the latest time that a majority of wall clocks has reached, and the earliest time that
    a majority has not passed. None if there are too few readings.

    For three readings of three voters, both are the median.
    """
    walls, quorum = sorted(each.wall_ms for each in readings), quorum_size(voters)
    return (walls[-quorum], walls[quorum - 1]) if len(walls) >= quorum else None
