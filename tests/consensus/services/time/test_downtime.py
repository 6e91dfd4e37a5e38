"""Periodic timers count the time during which all hosts were off. Other durations do not."""

import time

import pytest

from consensus import MethodMachine, command, context, query
from consensus.machines.router import Router
from consensus.machines.timers.pending import change_text
from consensus.runtime.clock import UNSET_BEFORE_MS
from consensus.services.time import clock_file
from consensus.services.time.schedule import Schedule
from consensus.statemachine import GroupTime
from tests.consensus.services.failures.conftest import members as members
from tests.consensus.services.time.calendars import DAY_S, Calendar
from tests.consensus.services.time.calendars import start as start
from tests.waiting import wait_until_sync


class Archive(MethodMachine):
    def __init__(self) -> None:
        self.runs = []

    @command
    def start(self) -> None:
        context.schedule(self.run, "once", after=DAY_S / 2)
        context.schedule(self.run, "daily", every=DAY_S, key="daily")

    @command
    def run(self, name: str) -> None:
        self.runs.append(name)

    @query
    def read(self) -> list[str]:
        return self.runs


@pytest.mark.slow
@pytest.mark.parametrize("restores", [False, True])
def test_a_due_periodic_timer_runs_once_after_a_reboot_or_a_restore(start, tmp_path, restores):
    group = start(Archive)
    group.proxies["a"].start()
    group["a"].backup(tmp_path / "backup")
    group.stop(crash=True)
    for name in group.names:
        (group.directory / name / clock_file.FILE.name).unlink(missing_ok=True)
    group.shift(group.names, 30.5 * DAY_S)
    if restores:
        group.restore(tmp_path / "backup")
    else:
        group.start()
    wait_until_sync(group.proxies["a"].read, 60)
    group.proxies["a"].run("later")
    assert group.proxies["a"].read() == ["daily", "later"]


@pytest.mark.slow
def test_an_earlier_step_of_the_date_is_no_downtime(start):
    group = start(Archive, Calendar, ahead_s=-30.25 * DAY_S)
    assert group.callers["a"][1].stamp()[0] < time.time() - DAY_S
    group.shift(group.names, 0)
    wait_until_sync(lambda: abs(group.callers["a"][1].stamp()[0] - time.time()) < DAY_S, 60)
    group.proxies["a"].start()
    group.stop()
    for name in group.names:
        (group.directory / name / clock_file.FILE.name).unlink(missing_ok=True)
    group.start()
    clock_ms = group.callers["a"][1].stamp()[1] * 1000
    timers = group["a"]._run(pending_timers)
    assert [round((each.due_ms - clock_ms) / 3_600_000) for each in timers] == [12, 24]
    assert group.proxies["a"].read() == []


async def pending_timers(node):
    return [*node.group.machine.schedule.timers["Archive"].pending.values()]


@pytest.mark.parametrize(
    ("release", "from_ms", "is_postponed"),
    [((0, 11), UNSET_BEFORE_MS, True), ((0, 12), UNSET_BEFORE_MS, False), ((0, 12), 5000, True)],
    ids=["before the activation", "downtime", "clocks set for the first time"],
)
def test_a_jump_postpones_a_periodic_timer_unless_it_is_downtime(release, from_ms, is_postponed):
    schedule, due_ms = Schedule(Router(), GroupTime(release=release)), from_ms + 1000
    schedule.apply_changes("", 1, [change_text("key", "call", False, due_ms, 1000, due_ms, "")])
    schedule.resume(clock_ms := 2 * UNSET_BEFORE_MS, from_ms, 0, "")
    assert schedule.next_ms() == (clock_ms if is_postponed else from_ms) + 1000
