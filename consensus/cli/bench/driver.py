"""Repeats a blocking call, and records its latencies and failures."""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

import attrs

UNSENT_STEPS_MAX: Final = 1000
"""The unsent calls of a client are recorded with at most so many different times."""
SLEEP_S_MAX: Final = 0.1
"""A client that waits for its next planned call notices an early end within this time."""


class LoadPlan(NamedTuple):
    """The times of one client's load on ``time.monotonic``, which all processes share."""

    first_call_s: float
    begin_s: float
    """The warm-up ends at this time, and the measurement begins."""
    end_s: float
    interval_s: float = 0
    """The time between two planned calls. With 0, each call follows the previous answer."""

    def call_count(self) -> int | None:
        """Return the number of planned calls; None without a fixed rate."""
        if not self.interval_s:
            return None
        # Without the microsecond, a rounding error could add the call that is due at the end.
        return math.ceil((self.end_s - self.first_call_s - 1e-6) / self.interval_s)


@attrs.define
class Calls:
    """What clients have done in a load.

    Attributes:
        total: the calls that were made, including the warm-up and the failures.
        in_period: the calls that succeeded between the begin and the end.
        unsent: the planned calls that were still waiting for an earlier call at the end.
        latencies_s: counts the calls that succeeded after the begin, however late, and the unsent
            calls with their wait so far. The times are rounded to three digits, so that a long load
            needs little memory.
        failures: counts the exceptions by the names of their classes.
        messages: has one message for each of these names.
    """

    total: int = 0
    in_period: int = 0
    unsent: int = 0
    cpu_s: float = 0
    latencies_s: Counter[float] = attrs.Factory(Counter)
    failures: Counter[str] = attrs.Factory(Counter)
    messages: dict[str, str] = attrs.Factory(dict)

    def percentile_ms(self, percent: float) -> float | None:
        """Return the latency that this share of the calls did not exceed; None without calls."""
        rank = self.latencies_s.total() * percent / 100
        for latency_s, count in sorted(self.latencies_s.items()):
            rank -= count
            if rank <= 0:
                return round(1000 * latency_s, 6)
        return None


def merge(parts: Iterable[Calls]) -> Calls:
    """Return the calls of several clients together."""
    merged = Calls()
    for part in parts:
        merged.total += part.total
        merged.in_period += part.in_period
        merged.unsent += part.unsent
        merged.cpu_s += part.cpu_s
        merged.latencies_s += part.latencies_s
        merged.failures += part.failures
        merged.messages |= part.messages
    return merged


def repeat(
    call: Callable[[], object],
    schedule: LoadPlan,
    counted: tuple[type[Exception], ...] = (),
    early_end_s: Callable[[], float] = lambda: math.inf,
) -> Calls:
    """Make calls until the end of the schedule. Exceptions that are not ``counted`` end the load.

    A latency begins at the planned time. At a fixed rate, a pause of the server therefore counts
    for every call that it has delayed, and not only for the call that was pending.
    ``early_end_s`` returns the time at which the user has ended the load, once that has happened.
    """
    calls = Calls()
    cpu_s = time.process_time()
    now_s = time.monotonic()
    planned_s = schedule.first_call_s
    call_count = schedule.call_count()
    while planned_s < schedule.end_s and calls.total != call_count:
        while now_s < planned_s < early_end_s():
            time.sleep(min(planned_s - now_s, SLEEP_S_MAX))
            now_s = time.monotonic()
        if planned_s >= early_end_s():
            break
        calls.total += 1
        try:
            call()
        except counted as error:
            now_s = time.monotonic()
            calls.failures[type(error).__name__] += 1
            calls.messages.setdefault(type(error).__name__, str(error))
        else:
            now_s = time.monotonic()
            if now_s >= schedule.begin_s:
                calls.latencies_s[_rounded(now_s - planned_s)] += 1
                calls.in_period += now_s < min(schedule.end_s, early_end_s())
        if early_end_s() < schedule.end_s:
            schedule = schedule._replace(end_s=early_end_s())
            call_count = schedule.call_count()
        if schedule.interval_s:
            planned_s = schedule.first_call_s + calls.total * schedule.interval_s
        else:
            planned_s = now_s
        if call_count is not None and now_s >= schedule.end_s:
            calls.unsent = max(0, call_count - calls.total)
            calls.latencies_s += _waits_s(calls.unsent, now_s - planned_s, schedule.interval_s)
            break
    calls.cpu_s = time.process_time() - cpu_s
    return calls


def _waits_s(count: int, longest_s: float, interval_s: float) -> Counter[float]:
    """Count the times for which consecutive planned calls have waited."""
    waits_s: Counter[float] = Counter()
    step = count // UNSENT_STEPS_MAX + 1
    for number in range(0, count, step):
        waits_s[_rounded(longest_s - number * interval_s)] += min(step, count - number)
    return waits_s


def _rounded(seconds: float) -> float:
    return float(f"{seconds:.2e}")
