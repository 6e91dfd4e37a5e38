"""Clocks. All other code reads time through them, so that it can run on simulated clocks.

Time in a group's log
---------------------

Each entry carries the time of its proposal, in milliseconds since the epoch, which state machines
use as the current time. Wall clocks jump when they are set, and locks must neither expire early nor
last longer because of that. Members therefore use a ``SteadyClock``:

- It advances with the monotonic clock, and approaches the wall clock by at most ``SLEW`` of the
  elapsed time: a difference of an hour is gone after four days.
- It continues from the time of the newest entry if that is ahead.
- It starts with the wall clock. A wall clock before ``UNSET_BEFORE_MS`` was never set, so the first
  plausible time is taken at once.

In a group with a ``MethodMachine`` or a ``Replica``, the ``Timekeeper`` sets the clock
to the leader's before it stamps a command, and the wall clocks of a majority replace the member's.

Shifting the wall clock
-----------------------

Fault tests shift the wall clock of single processes: the environment variable
``RAFTYARD_CLOCK_FILE`` names a file of two little-endian 64-bit numbers. The first is added to the
time, in milliseconds (signed), and may change at any moment. The second counts the readings of the
clock, and is written by this process.
"""

from __future__ import annotations

import mmap
import os
import struct
import time
from collections.abc import Callable
from typing import Final, Protocol

from consensus.errors import ConfigError
from consensus.runtime.system.host import uptime_s

CLOCK_FILE_VARIABLE: Final = "RAFTYARD_CLOCK_FILE"
CLOCK_FILE: Final = struct.Struct("<qQ")

_READINGS: Final = struct.Struct("<Q")

SLEW: Final = 0.01

UNSET_BEFORE_MS: Final = 1_735_689_600_000
"""2025-01-01. Machines without a battery for their clock start at an earlier time."""


class Clock(Protocol):
    """A source of wall-clock time.

    It may also have ``steady_s() -> float``, a monotonic clock in seconds. Without it, as in
    simulations, every step forward of ``now_ms`` is accepted. A clock with the attribute
    ``is_shared = True`` is the same for all members, which then do not compare their clocks.
    """

    def now_ms(self) -> int:
        """Return the time in milliseconds since the epoch."""


class SystemClock:
    """The wall clock of this machine, shifted according to ``RAFTYARD_CLOCK_FILE``."""

    def __init__(self) -> None:
        path = os.environ.get(CLOCK_FILE_VARIABLE)
        self._shift = _map_file(path) if path else None

    def now_ms(self) -> int:
        """Return the time in milliseconds since the epoch; it may jump."""
        now_ms = time.time_ns() // 1_000_000
        if self._shift is None:
            return now_ms
        shift_ms, readings = CLOCK_FILE.unpack_from(self._shift)
        _READINGS.pack_into(self._shift, CLOCK_FILE.size - _READINGS.size, readings + 1)
        return now_ms + int(shift_ms)

    def steady_s(self) -> float:
        """Return a monotonic clock in seconds, which includes suspended time where possible."""
        return uptime_s()


class SteadyClock:
    """A wall clock without jumps (see the description of this module)."""

    def __init__(self, wall: Clock) -> None:
        self._wall = wall
        steady_s: Callable[[], float] | None = getattr(wall, "steady_s", None)
        self._accept_jumps = steady_s is None
        self._steady_s = steady_s or time.monotonic
        self._read_at_s = self._steady_s()
        self._now_ms: float = wall.now_ms()
        self.is_shared = self._accept_jumps or bool(getattr(wall, "is_shared", False))
        self.gap_ms: float | None = None
        """What the clock still has to gain or lose; None to approach the wall clock."""

    def wall_ms(self) -> int:
        """Return the wall clock, which may jump."""
        return self._wall.now_ms()

    def steady_ms(self) -> int:
        """Return the monotonic clock."""
        return int(self._steady_s() * 1000)

    def set(self, clock_ms: int) -> None:
        """Continue from this time, also if it is earlier."""
        self._read_at_s, self._now_ms = self._steady_s(), clock_ms

    def now_ms(self) -> int:
        """Return the time in milliseconds since the epoch; only ``set`` decreases it."""
        read_at_s = self._steady_s()
        wall_ms = self._wall.now_ms()
        elapsed_ms = (read_at_s - self._read_at_s) * 1000
        now_ms = self._now_ms + elapsed_ms
        slew_ms = elapsed_ms * SLEW
        if self._accept_jumps:
            if wall_ms >= self._now_ms:
                now_ms = wall_ms
        elif self.gap_ms is not None:
            gained_ms = min(max(self.gap_ms, -slew_ms), slew_ms)
            self.gap_ms -= gained_ms
            now_ms += gained_ms
        elif now_ms < UNSET_BEFORE_MS <= wall_ms:
            now_ms = wall_ms
        else:
            now_ms = min(max(wall_ms, now_ms - slew_ms), now_ms + slew_ms)
        self._read_at_s = read_at_s
        self._now_ms = now_ms
        return int(now_ms)

    def advance_to(self, clock_ms: int) -> None:
        """Continue from the time of a log entry if it is ahead."""
        if clock_ms <= self._now_ms:
            return
        read_at_s = self._steady_s()
        if clock_ms > self._now_ms + (read_at_s - self._read_at_s) * 1000:
            self._read_at_s, self._now_ms = read_at_s, clock_ms


def _map_file(path: str) -> mmap.mmap:
    try:
        with open(path, "r+b") as file:
            return mmap.mmap(file.fileno(), CLOCK_FILE.size)
    except (OSError, ValueError) as error:
        raise ConfigError(
            f"{CLOCK_FILE_VARIABLE}: {path} is not a file of {CLOCK_FILE.size} bytes that can be "
            f"written: {error}"
        ) from error
