"""A clock that only a test advances."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Final

START: Final = datetime(2030, 1, 1, tzinfo=UTC)


class ManualClock:
    """The time of commands, for ``Replica(clock=...)``. Elections and timeouts use real time."""

    is_shared = True

    def __init__(self, start: datetime = START) -> None:
        self._now_ms = round(start.timestamp() * 1000)

    def advance(self, duration: float | timedelta) -> None:
        """Add a duration, or a number of seconds."""
        seconds = duration.total_seconds() if isinstance(duration, timedelta) else duration
        if seconds < 0:
            raise ValueError("the time of a group cannot go back")
        self._now_ms += round(seconds * 1000)

    def now(self) -> datetime:
        """Return what ``context.now()`` returns in a command."""
        return datetime.fromtimestamp(self._now_ms / 1000, UTC)

    def now_ms(self) -> int:
        return self._now_ms

    def steady_s(self) -> float:
        return self._now_ms / 1000
