"""The timers whose last run has failed. No caller receives that error, so the report shows it.

This is an observation of one member, and no replicated state: it is in no snapshot or hash.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from consensus.machines.timers import Timer, Timers
from consensus.report import FailingTimer, shortened_key

KEPT_MAX: Final = 100
ENDED_KEPT_MS: Final = 24 * 3600 * 1000
"""For how long a timer that does not run again is listed."""


class TimerRun(NamedTuple):
    """The run of a timer by the entry at ``index``.

    Args:
        next_number: the number of the timer's next run; 0 if there is none.
    """

    index: int  # type: ignore[assignment]
    machine: str
    timer: Timer
    clock_ms: int
    next_number: int


class _Failure(NamedTuple):
    run: TimerRun
    error: str
    repetitions: int


class FailingTimers:
    """The last failure by machine, command and key, the oldest first."""

    def __init__(self) -> None:
        self._failures: dict[tuple[str, str, str], _Failure] = {}

    def note(self, run: TimerRun, error: str) -> None:
        """Note the end of a run; ``error`` names its exception, and is "" for a success."""
        name = run.machine, run.timer.method, run.timer.key
        former = self._failures.pop(name, None)
        if error:
            self._failures[name] = _Failure(run, error, former.repetitions + 1 if former else 1)
            if len(self._failures) > KEPT_MAX:
                del self._failures[next(iter(self._failures))]

    def current(
        self, timers: Mapping[str, Timers], clock_ms: int, offset_ms: int
    ) -> Iterator[FailingTimer]:
        """Yield the failures, without those of periodic timers that were cancelled or replaced."""
        for (machine, command, key), (run, error, count) in self._failures.items():
            has_ended = not run.next_number
            is_recent = clock_ms - run.clock_ms < ENDED_KEPT_MS
            if (has_ended and is_recent) or run.next_number in timers[machine].pending:
                failed_ms = run.clock_ms + offset_ms
                yield FailingTimer(
                    machine, command, shortened_key(key), error, count, failed_ms, has_ended
                )
