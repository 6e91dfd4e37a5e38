"""A clock that only a test advances."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple

from consensus.runtime.clock import Clock

START: Final = datetime(2030, 1, 1, tzinfo=UTC)


class ManualClock:
    """A test clock that moves only when you advance it. Pass it as ``Replica(clock=...)``.

    It controls the time that commands see. Elections and timeouts still use real time.
    """

    is_shared = True
    """All members read this one clock, so they do not compare their clocks."""

    def __init__(self, start: datetime = START) -> None:
        self._now_ms = round(start.timestamp() * 1000)

    def advance(self, duration: float | timedelta) -> None:
        """Move the clock forward by a ``timedelta`` or a number of seconds."""
        seconds = duration.total_seconds() if isinstance(duration, timedelta) else duration
        if seconds < 0:
            raise ValueError("the time of a group cannot go back")
        self._now_ms += round(seconds * 1000)

    def now(self) -> datetime:
        """Return what ``context.now()`` returns in a command."""
        return datetime.fromtimestamp(self._now_ms / 1000, UTC)

    def of_member(self, name: str) -> Clock:
        """Return the clock of one member of a ``ReplicaGroup``."""
        return self

    def now_ms(self) -> int:
        """Return the time in milliseconds since the epoch. Only ``advance`` changes it."""
        return self._now_ms

    def steady_s(self) -> float:
        """Return the clock's time in seconds. Members use this value as their monotonic clock."""
        return self._now_ms / 1000


class HostClocks(ManualClock):
    """A manual clock that can simulate clock skew between members.

    Attributes:
        ahead_s: how many seconds each member's wall clock is ahead. You can change it at any time.
    """

    def __init__(self, start: datetime = START) -> None:
        super().__init__(start)
        self.ahead_s: dict[str, float] = {}

    def of_member(self, name: str) -> Clock:
        return _HostClock(self, name)


class _HostClock(NamedTuple):
    clocks: HostClocks
    name: str

    def now_ms(self) -> int:
        return self.clocks.now_ms() + round(self.clocks.ahead_s.get(self.name, 0) * 1000)

    def steady_s(self) -> float:
        return self.clocks.steady_s()
