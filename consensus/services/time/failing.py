"""The timers whose last run has failed. No caller receives that error, so the report shows it.

The operator needs the list after the deployment of a correction, so snapshots contain it. No
command reads it, and it is in no hash: after a vote, members may have seen different errors.

This list has the periodic timers, and those that have ended. A kept one-time timer is replicated
state, on which all members must agree, so it carries its failure itself; see ``Timers.keep``.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from consensus.machines.timers.pending import Timer, Timers

LISTED_MAX: Final = 100
FAILURES: Final = "failures"
"""Their key in the first line of the section ``$time``."""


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


class TimerFailure(NamedTuple):
    """The last of ``repetitions`` consecutive runs that have raised an exception."""

    run: TimerRun
    error: str
    repetitions: int

    def stored_fields(self) -> tuple[Any, ...]:
        """Return the fields for ``FailingTimers.load``."""
        index, machine, timer, *rest = self.run
        return (index, machine, timer.stored_fields(), *rest), self.error, self.repetitions


class FailingTimers:
    """The last failure of each timer, the oldest first."""

    def __init__(self) -> None:
        self._failures: dict[tuple[str, str, str], TimerFailure] = {}

    def note(self, run: TimerRun, error: str) -> None:
        """Note the end of a run; ``error`` names its exception, and is "" for a success."""
        name = _name_of(run)
        former = self._failures.pop(name, None)
        if error:
            self._failures[name] = TimerFailure(run, error, former.repetitions + 1 if former else 1)
            if len(self._failures) > LISTED_MAX:
                del self._failures[next(iter(self._failures))]

    def current(self, timers: Mapping[str, Timers]) -> list[TimerFailure]:
        """Return the failures, without those of periodic timers that were cancelled or replaced."""
        return [
            failure
            for (machine, _, _), failure in self._failures.items()
            if not failure.run.next_number or failure.run.next_number in timers[machine].pending
        ]

    def load(self, stored: list[Any], current_name: Callable[[str], str]) -> None:
        """Add the failures of ``current`` from their JSON, except those of skipped machines."""
        for (index, machine, timer, clock_ms, next_number), error, repetitions in stored:
            run = TimerRun(index, current_name(machine), Timer(*timer), clock_ms, next_number)
            if run.machine:
                self._failures[_name_of(run)] = TimerFailure(run, error, repetitions)


def _name_of(run: TimerRun) -> tuple[str, str, str]:
    """Return the key under which a timer's failure is listed: machine, method and timer key.

    A timer that is set again must get the same key, so that its success clears the failure. An
    automatic key, which begins with "#", differs each time, so the encoded call is used instead.
    """
    timer = run.timer
    has_key = timer.key and not timer.key.startswith("#")
    return run.machine, timer.method, timer.key if has_key else timer.call
