"""The timers that the model expects, and those that a member has.

The model takes from the members only which entries are runs of which timer. It does not use their
``Timers``, so it does not share their defects.
"""

from __future__ import annotations

import json
from collections import Counter
from typing import Any

import attrs

from consensus.codec.kinds.classes import ClassTable
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.timers.keys import same_enumerations
from consensus.machines.timers.local_times import LocalTime
from consensus.machines.timers.pending import UNLESS_PENDING, Timer
from consensus.member.node import Node
from consensus.services.time.schedule import Schedule
from consensus.types import Entry


@attrs.define(eq=False)
class ExpectedTimer:
    """A pending timer, whose next run is due between two times.

    The times differ after a late run of a periodic timer, which may have omitted periods.
    """

    timer: Timer
    earliest_ms: int
    latest_ms: int
    last_index: int = 0
    """The index of its last run."""


class ExpectedTimers:
    """The timers that the commands of one machine have set, and that have not run or ended."""

    def __init__(self, machine: str) -> None:
        self.pending: list[ExpectedTimer] = []
        self.kept: list[ExpectedTimer] = []
        """The one-time timers whose last run has failed."""
        self._last_run: ExpectedTimer | None = None
        self.wrong_runs: list[str] = []
        self.switch_index = 0
        """The index of the last step of a switch before the entry that the model applies."""
        self.are_known = True
        """False if the model does not see what the machine's commands do with timers."""
        self._machine = machine

    def change(self, text: str, classes: ClassTable) -> None:
        """Set or cancel a timer; ``text`` is a result of ``change_text``."""
        key, *rest = json.loads(text.lstrip(UNLESS_PENDING))
        timer = Timer(key, *rest) if len(rest) > 1 else None
        enumerations = timer.enumerations if timer else next(iter(rest), None)
        equal = [
            each
            for each in (*self.pending, *self.kept)
            if key and each.timer.key == key
            if same_enumerations(each.timer.enumerations, enumerations, classes)
        ]
        is_pending = any(each in self.pending or self._is_retried(each) for each in equal)
        if is_pending and text.startswith(UNLESS_PENDING):
            return
        self.pending = [each for each in self.pending if each not in equal]
        self.kept = [each for each in self.kept if each not in equal]
        if timer:
            due_ms = _following_ms(timer, timer.due_ms) if timer.local else timer.due_ms
            self.pending.append(ExpectedTimer(timer, due_ms, due_ms))

    def _is_retried(self, kept: ExpectedTimer) -> bool:
        """Return whether a switch has made a kept timer due again."""
        return kept.last_index < self.switch_index and not kept.timer.needs_operator

    def run(self, timer: Timer, entry: Entry) -> None:
        """Note that the members have run a timer in an entry."""

        def difference(each: ExpectedTimer) -> tuple[bool, int]:
            is_other = each.timer.enumerations != timer.enumerations
            return is_other, abs(each.earliest_ms - timer.due_ms)

        name, now_ms = name_of(timer), entry.clock_ms
        runnable = *self.pending, *filter(self._is_retried, self.kept)
        named = [each for each in runnable if name_of(each.timer) == name]
        if not (due := [each for each in named if each.earliest_ms <= now_ms]):
            early_ms = min((each.earliest_ms - now_ms for each in named), default=0)
            reason = f"{early_ms} ms early" if named else "although it was not pending"
            self.wrong_runs.append(f"{self._machine} ran {name} at index {entry.index}, {reason}")
            return
        expected = min(due, key=difference)
        expected.last_index = entry.index
        if not timer.every_ms:
            (self.kept if timer.failures else self.pending).remove(expected)
            self._last_run = expected
            return
        expected.earliest_ms = _following_ms(timer, expected.earliest_ms)
        expected.latest_ms = _following_ms(timer, now_ms)
        if not timer.local:  # for a local time, the leader may have read the clock earlier
            expected.earliest_ms = max(expected.earliest_ms, now_ms + 1)

    def fail(self, entry: Entry, *, is_undone: bool) -> None:
        """Keep the one-time timer, if any, whose run has raised an ordinary exception."""
        if (last := self._last_run) and last.last_index == entry.index:
            needs_operator = last.timer.needs_operator or not is_undone
            last.timer = last.timer._replace(failures=1, needs_operator=needs_operator)
            self.kept.append(last)

    def fail_by_vote(self, entry: Entry) -> None:
        """End the periodic timer whose run has raised an error about which members vote."""
        self.pending = [each for each in self.pending if each.last_index != entry.index]


def _following_ms(timer: Timer, time_ms: int) -> int:
    if timer.local:
        return LocalTime.parse(timer.local).first_after(time_ms, 0).date_ms
    return time_ms + timer.every_ms


def name_of(timer: Timer) -> str:
    """Describe a timer by what stays the same from its start to its end, in all releases."""
    kind = "periodic " if timer.every_ms else "failed " if timer.failures else ""
    name = f"the {kind}timer for {timer.method}()"
    has_key = timer.key and not timer.key.startswith("#")  # members name the other timers
    return f"{name} with the key {timer.key}" if has_key else name


def running_timer(adapter: MethodAdapter, index: int) -> Timer | None:
    """Return the timer that a member runs, while it passes the entry at ``index`` to a machine.

    The entry itself cannot tell, because a caller can send the same call.
    """
    context: Any = adapter.context
    schedule: Schedule = context.publish.func.__self__.schedule
    run = schedule._run
    return run.timer if run and run.index == index else None


def last_switch_index(adapter: MethodAdapter) -> int:
    """Return the index of the last step of a switch that a member has applied."""
    context: Any = adapter.context
    return int(context.publish.func.__self__._gate.state.value.step_index)


async def next_timer_ms(node: Node) -> int | None:
    """Return the time of a member's first timer."""
    return node.timers.next_timer_ms()


async def pending_timers(node: Node) -> Counter[str] | None:
    """Count the names of a member's timers; return None while it runs one."""
    schedule = node.group.schedule_service.state
    if schedule._run is not None:
        return None
    timers = (timer for each in schedule.timers.values() for timer in each.pending.values())
    return Counter(name_of(timer) for timer in timers if not timer.is_job)
