"""The pending timers of one machine, and the changes that its commands make to them.

A command records a change as a text among its events, so a change is undone, stored and repeated
as events are. The text is ``CHANGE`` and a JSON list: ``[key]`` cancels a timer, and the fields of
a ``Timer`` set one.
"""

from __future__ import annotations

import enum
import heapq
import json
import math
from collections.abc import Iterator
from datetime import UTC, date, datetime, timedelta
from typing import Final, NamedTuple
from uuid import UUID

CHANGE: Final = "@"
EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
DURATION_MAX: Final = timedelta(days=1000 * 365)

_MILLISECOND: Final = timedelta(milliseconds=1)
_STALE_MAX: Final = 64

Duration = float | timedelta
Key = str | int | bytes | UUID | date | enum.Enum | tuple["Key", ...]


class Timer(NamedTuple):
    """A call that waits for its time.

    Args:
        key: the result of ``key_text``; empty if the timer has no key.
        call: the call, as a command is logged.
        is_date: whether the times are those of ``context.now()``, not of ``Entry.clock_ms``.
        due_ms: the time of the next run.
        every_ms: the period; 0 for a single run.
        first_ms: the time of the first run.
    """

    key: str
    call: str
    is_date: bool
    due_ms: int
    every_ms: int
    first_ms: int

    def after(self, now_ms: int) -> Timer:
        """Return a periodic timer with its first run after ``now_ms``."""
        periods = max(0, (now_ms - self.first_ms) // self.every_ms + 1)
        return self._replace(due_ms=self.first_ms + periods * self.every_ms)

    def due_clock_ms(self, offset_ms: int) -> int:
        """Return the ``Entry.clock_ms`` of the next run, while dates are ``offset_ms`` ahead."""
        return self.due_ms - offset_ms if self.is_date else self.due_ms


def change_text(*fields: object) -> str:
    """Return the change that sets a timer with these fields, or cancels one with this key."""
    return CHANGE + json.dumps(fields, separators=(",", ":"))


def key_text(key: Key) -> str:
    """Return the stored form of a key. It is part of the log's meaning and must never change."""
    if isinstance(key, enum.Enum):
        return key_text(key.value)
    if isinstance(key, str | int):
        return json.dumps(key)
    if isinstance(key, tuple):
        return f"({','.join(map(key_text, key))})"
    if isinstance(key, bytes):
        return f"b{key.hex()}"
    if isinstance(key, UUID):
        return f"u{key.hex}"
    if isinstance(key, datetime) and key.utcoffset() is not None:
        key = key.astimezone(UTC)
    if isinstance(key, date):
        return f"d{key.isoformat()}"
    raise TypeError(
        "the key of a timer is a str, int, bytes, UUID, date or Enum, or a tuple of these, "
        f"not {type(key).__name__}"
    )


def date_ms(at: datetime) -> int:
    """Return a date in milliseconds since the epoch, rounded up."""
    if not isinstance(at, datetime):
        raise TypeError(f"at= is a datetime, not {type(at).__name__}; after= takes a duration")
    if at.utcoffset() is None:
        raise ValueError("at= needs a time zone, as in datetime(2030, 1, 1, tzinfo=UTC)")
    return -((EPOCH - at) // _MILLISECOND)


def duration_ms(name: str, duration: Duration) -> int:
    """Return seconds or a ``timedelta`` in milliseconds, rounded up."""
    if isinstance(duration, timedelta):
        duration = duration.total_seconds()
    if isinstance(duration, bool) or not isinstance(duration, int | float):
        raise TypeError(f"{name} is a timedelta or seconds, not {type(duration).__name__}")
    if not abs(duration) <= DURATION_MAX.total_seconds():
        raise ValueError(f"{name} must be at most {DURATION_MAX.days} days")
    return math.ceil(round(duration * 1000, 3))


class Timers:
    """The timers of one machine by number. Setting, cancelling and running one takes O(log n).

    Each run has a new number, so a repeated request to run a timer has no effect.
    """

    def __init__(self, changes: int = 0) -> None:
        self.changes = changes
        """Counts the changes; it is the number of a new timer."""
        self.pending: dict[int, Timer] = {}
        self._numbers: dict[str, int] = {}
        self._heaps: tuple[list[tuple[int, int]], ...] = ([], [])
        """The times and numbers for durations and for dates, also of timers that have ended."""

    def change(self, text: str) -> None:
        """Apply a result of ``change_text``."""
        key, *fields = json.loads(text[len(CHANGE) :])
        self.changes += 1
        self.remove(self._numbers.get(key, 0))
        if fields:
            self.add(self.changes, Timer(key, *fields))

    def add(self, number: int, timer: Timer) -> None:
        self.pending[number] = timer
        if timer.key:
            self._numbers[timer.key] = number
        heapq.heappush(self._heaps[timer.is_date], (timer.due_ms, number))

    def remove(self, number: int) -> None:
        """Remove a timer, if it is pending."""
        if (timer := self.pending.pop(number, None)) is not None:
            self._numbers.pop(timer.key, None)
            if sum(map(len, self._heaps)) > 2 * len(self.pending) + _STALE_MAX:
                self._sort()

    def take(self, number: int, clock_ms: int, offset_ms: int) -> Timer | None:
        """Remove and return a timer if it is due; a periodic one is set again as ``changes``."""
        timer = self.pending.get(number)
        if timer is None or timer.due_clock_ms(offset_ms) > clock_ms:
            return None
        self.remove(number)
        if timer.every_ms:
            self.changes += 1
            self.add(self.changes, timer.after(clock_ms + offset_ms * timer.is_date))
        return timer

    def earliest(self, offset_ms: int, limit: int = 1) -> list[tuple[int, int]]:
        """Return the ``Entry.clock_ms`` and the number of the first timers, in their order."""
        found = [
            (due_ms - offset_ms * is_date, number)
            for is_date, heap in enumerate(self._heaps)
            for due_ms, number in self._first(heap, limit)
        ]
        return sorted(found)[:limit]

    def _first(self, heap: list[tuple[int, int]], limit: int) -> Iterator[tuple[int, int]]:
        first: list[tuple[int, int]] = []
        while heap and len(first) < limit:
            if (item := heapq.heappop(heap))[1] in self.pending:
                first.append(item)
        for item in first:
            heapq.heappush(heap, item)
        return iter(first)

    def postpone(self, by_ms: int) -> None:
        """Move the timers with a duration, because ``Entry.clock_ms`` has jumped."""
        for number, (key, call, is_date, due_ms, every_ms, first_ms) in self.pending.items():
            if not is_date:
                moved = Timer(key, call, False, due_ms + by_ms, every_ms, first_ms + by_ms)
                self.pending[number] = moved
        self._sort()

    def date_set_back(self, now_ms: int) -> None:
        """Let the periodic timers with a date continue from ``now_ms``."""
        for number, timer in self.pending.items():
            if timer.is_date and timer.every_ms and timer.due_ms > now_ms + timer.every_ms:
                self.pending[number] = timer.after(now_ms)
        self._sort()

    def _sort(self) -> None:
        self._heaps = ([], [])
        for number, timer in self.pending.items():
            self._heaps[timer.is_date].append((timer.due_ms, number))
        for heap in self._heaps:
            heapq.heapify(heap)
