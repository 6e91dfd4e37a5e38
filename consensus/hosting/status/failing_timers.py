"""Describes the failed timers for a member's report."""

from __future__ import annotations

import functools
import json
from itertools import islice
from typing import Final

from consensus.report import FailingTimer
from consensus.report.records import shortened_key
from consensus.services.time.failing import LISTED_MAX, TimerFailure, TimerRun
from consensus.services.time.schedule import Schedule

ARGUMENTS_CHARACTERS_MAX: Final = 2000


def failing_timers(schedule: Schedule) -> tuple[FailingTimer, ...]:
    """Return the latest timers whose last run has failed, the oldest first."""
    failures = schedule.failing_timers()
    for machine, timers in schedule.timers.items():
        for number in sorted(islice(reversed(timers.failed), LISTED_MAX)):
            timer = timers.pending[number]
            run = TimerRun(0, machine, timer, timer.failed_ms, number)
            failures.append(TimerFailure(run, timer.error, timer.failures))
    return tuple(
        FailingTimer(
            machine=run.machine,
            command=run.timer.method,
            key=shortened_key(run.timer.key),
            error=error,
            failures=repetitions,
            failed_ms=run.clock_ms + schedule.time.offset_ms,
            has_ended=not run.next_number,
            arguments=_arguments_of(run.timer.call),
            every_s=run.timer.every_ms / 1000,
            needs_operator=run.timer.needs_operator,
        )
        for run, error, repetitions in sorted(failures, key=lambda each: each.run.clock_ms)
    )


@functools.lru_cache(4 * LISTED_MAX)  # a member reports once a second
def _arguments_of(call: str) -> str:
    from consensus.backup.entries import describe_call  # most members never need this module

    arguments = describe_call(call.encode()).get("arguments", {})
    return shortened_key(json.dumps(arguments, ensure_ascii=False), ARGUMENTS_CHARACTERS_MAX)
