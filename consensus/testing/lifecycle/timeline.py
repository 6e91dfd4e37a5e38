"""The time of a history's commands. It jumps, or flows in short ticks, or stands still."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Final, NamedTuple

from consensus.runtime.clock import Clock
from consensus.testing.clock import ManualClock

TICK_S: Final = 0.1
TICKS_MAX: Final = 200
"""Ends a flow, so that periodic timers do not fill the log while the test waits for a group."""
HORIZON_MS: Final = 400 * 24 * 3600 * 1000
"""The longest jump to a timer. Random arguments can set one centuries ahead."""


class _Reading(NamedTuple):
    now_ms: Callable[[], int]


class SharedClock(ManualClock):
    """A clock that may advance while members read it.

    They get no monotonic clock. A tick between the readings of two clocks would look like a drift,
    and give them a time that this clock has never had.
    """

    def of_member(self, name: str) -> Clock:
        return _Reading(self.now_ms)


class Timeline:
    """Advances a clock. ``times`` are all values that it has had, in their order."""

    def __init__(self, clock: ManualClock) -> None:
        self.times = [clock.now()]
        self._clock = clock
        self._lock = threading.RLock()
        self._ticker: threading.Thread | None = None
        self._must_stop = threading.Event()

    @property
    def is_flowing(self) -> bool:
        return self._ticker is not None and self._ticker.is_alive()

    def advance(self, seconds: float) -> None:
        with self._lock:
            self._clock.advance(seconds)
            self.times.append(self._clock.now())

    def can_reach(self, time_ms: int) -> bool:
        """Return whether a time is in the future, and not too far for ``advance_to``."""
        return 0 < time_ms - self._clock.now_ms() <= HORIZON_MS

    def advance_to(self, time_ms: int) -> None:
        with self._lock:
            self.advance(max(0, time_ms - self._clock.now_ms()) / 1000)

    def flow(self, speed: float) -> None:
        """Advance by about ``speed`` seconds in each second, until ``stand_still``."""

        def tick() -> None:
            for _ in range(TICKS_MAX):
                if self._must_stop.wait(TICK_S):
                    return
                self.advance(speed * TICK_S)

        self._must_stop.clear()
        self._ticker = threading.Thread(target=tick, name="flowing time", daemon=True)
        self._ticker.start()

    def stand_still(self) -> None:
        self._must_stop.set()
        if self._ticker is not None:
            self._ticker.join()
