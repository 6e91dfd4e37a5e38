"""The model of timers, on runs that it must accept or reject, and users' machines with timers."""

from __future__ import annotations

import enum
from datetime import time, timedelta
from zoneinfo import ZoneInfo

import pytest

from consensus import Entry, MethodMachine, command, context, query
from consensus.codec.kinds.classes import ClassTable
from consensus.machines.timers.pending import Timer, change_text
from consensus.services.time.schedule import Schedule
from consensus.testing.lifecycle import History, Lifecycle, Setup, Step, Subject, check_lifecycle
from consensus.testing.lifecycle.run import Run
from consensus.testing.lifecycle.timers import ExpectedTimers

ONCE = Timer('"key"', '{"method":"ring"}', False, 100, 0, 100, "")
PERIODIC = ONCE._replace(every_ms=100)
UNNAMED = ONCE._replace(key="")
CANCEL = change_text(ONCE.key, "")


def setting(timer: Timer, *, unless_pending: bool = False) -> str:
    return change_text(*timer, unless_pending=unless_pending)


@pytest.mark.parametrize(
    ("changes", "timer", "times_ms", "mistake", "pending"),
    [
        ([setting(ONCE)], ONCE, [100], "", 0),
        ([setting(ONCE)], ONCE, [99], "1 ms early", 1),
        ([setting(ONCE)], ONCE, [100, 100], "not pending", 0),
        ([setting(ONCE), CANCEL], ONCE, [100], "not pending", 0),
        ([setting(ONCE), setting(ONCE._replace(due_ms=200))], ONCE, [100], "100 ms early", 1),
        ([setting(ONCE), setting(PERIODIC, unless_pending=True)], ONCE, [100], "", 0),
        ([setting(UNNAMED)] * 2, ONCE._replace(key="#1 ring 1"), [100], "", 1),
        ([setting(PERIODIC)], PERIODIC, [150, 200, 990, 1000], "", 1),
        ([setting(PERIODIC)], PERIODIC, [150, 199], "1 ms early", 1),
        ([setting(PERIODIC)], PERIODIC, [990, 990], "1 ms early", 1),
    ],
)
def test_the_model_judges_each_run(changes, timer, times_ms, mistake, pending) -> None:
    timers = ExpectedTimers("Bell")
    for text in changes:
        timers.change(text, ClassTable())
    for index, time_ms in enumerate(times_ms, 1):
        timers.run(timer, Entry(1, index, time_ms, b""))
    assert [each.endswith(mistake) for each in timers.wrong_runs] == [True] * bool(mistake)
    assert len(timers.pending) == pending


@pytest.mark.parametrize(
    ("switch_index", "is_undone", "is_right"),
    [(0, True, False), (2, True, True), (2, False, False)],
)
def test_the_model_allows_a_retry_only_after_a_switch(switch_index, is_undone, is_right) -> None:
    timers = ExpectedTimers("Bell")
    timers.change(setting(ONCE), ClassTable())
    timers.run(ONCE, Entry(1, 1, 100, b""))
    timers.fail(Entry(1, 1, 100, b""), is_undone=is_undone)
    timers.switch_index = switch_index
    timers.run(ONCE._replace(failures=1), Entry(1, 3, 100, b""))
    assert (not timers.wrong_runs, not timers.kept) == (is_right, is_right)


class Kind(enum.Enum):
    FIRST = 1


class Alarms(MethodMachine):
    """Has every kind of timer. One sets a further timer, and some fail and are kept."""

    def __init__(self) -> None:
        self.rung: list[int] = []

    @command
    def set(self, number: int) -> None:
        nine = context.daily(time(9), ZoneInfo("Europe/Berlin"))
        context.schedule(self.ring, 0, every=nine, key="daily")
        context.schedule(self.ring, 1, after=1, key=1)
        context.schedule(self.ring, 2, after=60, key=Kind.FIRST)
        context.schedule(self.ring, 3, at=context.now() + timedelta(days=30))
        context.schedule(self.ring, 4, after=timedelta(days=9000))
        context.schedule_unless_pending(self.fail, every=3, key="failing")
        context.schedule(self.snooze, after=number % 3)
        context.schedule(self.fail, after=0)
        context.schedule(self.fail, after=0, key="cancelled")
        context.schedule_unless_pending(self.fail, after=0, key="replaced")

    @command
    def snooze(self) -> None:
        context.cancel(1)
        context.cancel("cancelled")
        context.schedule(self.ring, 5, after=0.5)

    @command
    def ring(self, number: int) -> None:
        self.rung.append(number)

    @command
    def fail(self) -> None:
        raise ValueError("a timer may fail")

    @query
    def read(self) -> tuple[int, float]:
        return len(self.rung), context.time()


@pytest.mark.slow
def test_a_machine_with_every_kind_of_timer_passes() -> None:
    check_lifecycle(Alarms, arguments={"fail": None}, seeds=[0], steps=30, shrink_s=0)


@pytest.mark.slow
def test_kept_timers_are_retried_by_a_switch_and_survive_a_restore() -> None:
    earlier, latest = (type("Alarms", (Alarms,), {}, label=label) for label in "12")
    call = Step("command", machine="Alarms", method="set", arguments={"number": 1}, timeout_s=30)
    steps = [call, Step("upgrade_group"), Step("backup"), Step("restore"), call]
    history = History(Setup(earlier=True), steps)
    assert Lifecycle(Subject(latest, earlier=earlier)).replay(history).violation is None


@pytest.mark.slow
def test_a_kept_timer_that_a_member_loses_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Schedule, "_keep", lambda *arguments: False)
    step = Step("command", machine="Alarms", method="set", arguments={"number": 1}, timeout_s=30)
    violation = Lifecycle(Subject(Alarms)).replay(History(Setup(), [step])).violation
    assert violation.kind == "lost timer"


@pytest.mark.slow
def test_a_timer_that_no_leader_proposes_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    def until(run, guarantee, kind, obstacle):
        run.patience_s = 0.5 if guarantee == 10 else 60
        wait(run, guarantee, kind, obstacle)

    wait = Run.until
    monkeypatch.setattr(Run, "until", until)
    monkeypatch.setattr(Schedule, "due_commands", lambda *arguments: [])
    step = Step("command", machine="Alarms", method="snooze", arguments={}, timeout_s=30)
    violation = Lifecycle(Subject(Alarms)).replay(History(Setup(), [step])).violation
    assert violation.kind == "timer does not run"
