"""Timers keep their identity through other releases, skipped commands and time zone databases."""

import enum
import time as host_time
from datetime import UTC, datetime, time, timedelta, timezone
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import pytest

from consensus import MethodMachine, Node, Replay, Replica, command, context, query, read_log
from consensus.engines.local import LocalEngine
from consensus.launcher.ports import free_addresses
from consensus.machines.adapter import adapter_of
from consensus.machines.router import SingleRouter
from consensus.machines.timers import local_times
from consensus.machines.timers.pending import Timer, Timers, change_text
from consensus.runtime.releases import RELEASE_0_3
from consensus.services.time.schedule import Schedule
from consensus.statemachine import GroupTime, run_steps
from consensus.testing.clock import START, ManualClock
from consensus.types import Entry
from statemachines.sqlite import SqliteMachine
from tests.waiting import wait_until_sync

BERLIN = ZoneInfo("Europe/Berlin")
HOUR_MS = 3_600_000


class Reminder(enum.Enum):
    FIRST = 1


class Deadline(enum.Enum):
    PAYMENT = 1


class Level(enum.IntEnum):
    LOW = 1


Notice = Reminder


class Alarms(MethodMachine):
    def __init__(self):
        self.rung = []

    @command
    def set(self, text, **options):
        context.schedule(self.ring, text, **options)

    @command
    def ensure(self, text, **options):
        context.schedule_unless_pending(self.ring, text, **options)

    @command
    def unset(self, key):
        context.cancel(key)

    @command
    def ring(self, text):
        self.rung.append(text)
        context.emit(context.now())

    @query
    def read(self):
        return self.rung


def call(method):
    return f'{{"args":{{}},"method":"{method}"}}'


def setting(key, due_ms, method="ring", enumerations=""):
    return change_text(*Timer(key, call(method), False, due_ms, 0, due_ms, enumerations))


def new_schedule(release=None):
    group_time = GroupTime(release=release) if release else GroupTime()
    return Schedule(SingleRouter(adapter_of(Alarms())), group_time)


def run_due(leader, members, clock_ms):
    """Return the commands that each member runs for the entries of the leader."""
    commands = [each.partition(b" ")[2] for each in leader.due_commands(clock_ms, 100)]
    runs = [[it.take(Entry(1, 9, clock_ms, each)) for each in commands] for it in members]
    return [[run[1][0].command.decode() for run in each if run] for each in runs]


def test_an_entry_finds_its_timer_whatever_other_timers_a_member_has():
    old, new = new_schedule(), new_schedule()
    old.apply_changes("Alarms", 1, [setting('"k"', 5, "keyed"), setting("", 6), setting("", 7)])
    reordered = [setting("", 1, "added"), setting("", 7), setting("", 6)]
    new.apply_changes("Alarms", 1, [change_text('"k"'), *reordered, setting('"k"', 5, "keyed")])
    assert run_due(old, [old, new], 6) == [[call("keyed"), call("ring")]] * 2
    assert run_due(old, [old, new, new], 7) == [[call("ring")], [call("ring")], []]


def test_a_key_of_any_length_gives_a_short_entry():
    schedule = new_schedule()
    schedule.apply_changes("Alarms", 1, [setting("k" * 100_000, 5)])
    assert len(schedule.due_commands(5, 1)[0]) < 200
    assert run_due(schedule, [schedule], 5) == [[call("ring")]]


async def test_before_the_activation_timers_have_the_formats_of_the_former_release():
    async with Node(Alarms(), LocalEngine(), clock=ManualClock()) as node:
        machine = node.group.machine
        machine.time.release = RELEASE_0_3
        commands = [
            Alarms.encode("set", text="", key=Reminder.FIRST, after=1),
            Alarms.encode("set", text="", key=Deadline.PAYMENT, after=1),
            Alarms.encode("set", text="", after=2),
            Alarms.encode("ensure", text="", key="k", after=1),
        ]
        entries = [Entry(1, k, 0, node.prepare_command(it)) for k, it in enumerate(commands, 1)]
        *_, refusal = run_steps(machine.apply_steps(entries))
        assert "needs Raftyard 0.4" in str(refusal)
        pending = machine.schedule.timers["Alarms"].pending
        stored = {k: (each.key, len(each.stored_fields())) for k, each in pending.items()}
        assert stored == {2: ("1", 6), 3: ("", 6)}
        assert b'"key":"1"' in machine.schedule.due_commands(1000, 1)[0]


def test_keys_are_equal_as_in_python():
    local = enum.Enum("Reminder", "FIRST")
    keys = [Reminder.FIRST, Deadline.PAYMENT, local.FIRST, 1, Level.LOW]
    keys += [(Reminder.FIRST, 1), (1, Reminder.FIRST), (Deadline.PAYMENT, Level.LOW), (1, 1)]
    alarms = Alarms()
    with context.testing() as test:
        for number, key in enumerate(keys):
            alarms.set(number, key=key, after=1 + number)
        alarms.unset((Deadline.PAYMENT, 1))
        test.advance(60)
    assert alarms.rung == [0, 1, 2, 4, 5, 6, 8]


@pytest.mark.parametrize(
    ("stored", "is_found"),
    [(None, True), ("=Notice", True), ("=Removed", True), ("=Deadline", False), ("", False)],
)
def test_a_stored_key_is_found_after_an_upgrade_or_a_renaming(stored, is_found):
    before, after = new_schedule(), new_schedule()
    before.apply_changes("Alarms", 1, [setting("1", 5, enumerations=stored)])
    run_steps(after.load_steps(before.snapshot().chunks()))
    after.apply_changes("Alarms", 2, [change_text("1", "=Reminder")])
    assert sum(len(each.pending) for each in after.timers.values()) == (0 if is_found else 1)


def test_a_pending_timer_keeps_its_period_and_an_ended_one_is_set_again():
    alarms = Alarms()
    with context.testing() as test:
        for text in "abc":
            alarms.ensure(text, key="k", every=10)
            test.advance(4)
        alarms.unset("k")
        alarms.ensure("d", key="k", after=1)
        test.advance(60)
    assert alarms.rung == ["a", "d"]


@pytest.mark.parametrize(
    ("every", "start", "expected"),
    [
        (context.daily(time(9), BERLIN), "03-29T09", ["03-30T08:00", "03-31T07:00"]),
        (context.daily(time(2, 30), BERLIN), "03-30T12", ["03-31T01:30", "04-01T00:30"]),
        (context.daily(time(2, 30), BERLIN), "10-26T12", ["10-27T00:30", "10-28T01:30"]),
        (context.weekly(0, time(0), BERLIN), "03-20T00", ["03-24T23:00", "03-31T22:00"]),
        (timedelta(days=1), "03-29T08", ["03-30T08:00", "03-31T08:00"]),
    ],
)
def test_a_timer_stays_at_its_local_time(every, start, expected):
    with context.testing(datetime.fromisoformat(f"2030-{start}:00Z")) as test:
        Alarms().set("", every=every, key="k")
        test.advance(timedelta(days=14))
    assert [f"{each:%m-%dT%H:%M}" for each in test.events[:2]] == expected


def test_wrong_local_times_are_refused():
    with pytest.raises(TypeError, match="ZoneInfo"):
        context.daily(time(9), UTC)
    with pytest.raises(TypeError, match="without tzinfo"):
        context.daily(time(9, tzinfo=UTC), BERLIN)
    with pytest.raises(ValueError, match="Monday"):
        context.weekly(7, time(9), BERLIN)
    with pytest.raises(ValueError, match="omit at="):
        Alarms().set("", every=context.daily(time(9), BERLIN), at=START, key="k")


def test_members_with_different_time_zone_databases_agree(monkeypatch):
    def unknown(name):
        raise ZoneInfoNotFoundError(name)

    databases = [lambda _: timezone(timedelta(hours=2)), lambda _: UTC, unknown]
    members = [Timers() for _ in databases]

    def each_member():
        for database, timers in zip(databases, members, strict=True):
            monkeypatch.setattr(local_times, "ZoneInfo", database)
            yield timers

    for timers in each_member():
        timers.change(change_text(*Timer("k", "", True, 0, 24 * HOUR_MS, 0, "", "* 09:00:00 Z")))
    runs = []
    for leader, hour in [(0, 7), (1, 9), (1, 33), (0, 24 * 9 + 8), (0, 24 * 9 + 9)]:
        monkeypatch.setattr(local_times, "ZoneInfo", databases[leader])
        request = members[leader].request(members[leader].changes, hour * HOUR_MS)
        runs.append({bool(timers.take(request, hour * HOUR_MS, 0)) for timers in each_member()})
    assert runs == [{True}, {False}, {True}, {True}, {False}]
    assert members[0].pending == members[1].pending == members[2].pending
    assert [*members[2].unknown_zones.values()] == ["Z"]


@pytest.mark.slow
def test_a_replay_that_skips_commands_keeps_the_runs_of_other_timers(replica_group):
    group = replica_group(Alarms, size=1)
    alarms = group.proxy(Alarms)
    alarms.set("mistake", after=3600)
    alarms.set("period", key="p", every=10)
    alarms.set("once", after=15)
    group.advance(30)
    directory = group.replicas["a"]._started().read(lambda it: it.node.engine.data_directory)
    group.stop()
    log = list(read_log(directory))
    skip = [next(each.index for each in log if each.kind == kind) for kind in ("call", "timer")]
    with Replay(Alarms(), directory, skip=skip) as replay:
        assert replay.machine.rung == ["once", "period", "period"]


def test_a_numbered_run_that_misses_a_due_timer_is_noted_for_replays():
    group, replay = new_schedule(RELEASE_0_3), new_schedule(RELEASE_0_3)
    group.apply_changes("Alarms", 1, [setting('"skipped"', 99, enumerations=None)])
    for schedule in (group, replay):
        schedule.apply_changes("Alarms", 2, [setting("", 5, enumerations=None)])
    assert run_due(group, [group, replay], 5) == [[call("ring")], []]
    assert ([*group.missed_runs], [*replay.missed_runs]) == ([], [9])


class Uncertain(Alarms):
    @command
    def set_by_host(self):
        now_ns = host_time.monotonic_ns()  # raftyard: allow
        context.schedule(self.ring, now_ns, after=3600, key="k")


@pytest.mark.slow
def test_members_warn_while_their_pending_timers_differ(replica_group):
    def warned():
        group.clock.advance(2)
        problems = [each.status().problems for each in group.replicas.values()]
        text = "warning: the pending timers of Uncertain.ring differ"
        return [any(problem.startswith(text) for problem in each) for each in problems]

    group = replica_group(Uncertain, checking=False)
    alarms = group.proxy(Uncertain)
    alarms.set("equal", after=10**6)
    alarms.set_by_host()
    wait_until_sync(lambda: all(warned()), 60)
    alarms.unset("k")
    wait_until_sync(lambda: not any(warned()), 60)


def orders(*scripts):
    class Orders(SqliteMachine):
        migrations = ("CREATE TABLE ended (id)", *scripts)

        @command
        def order(self):
            context.schedule(self.end, after=10)

        @command
        def end(self):
            self.db.execute("INSERT INTO ended (id, reason) VALUES (1, 'late')")

        @query
        def count(self):
            return self.db.execute("SELECT count(*) FROM ended").fetchone()[0]

    return Orders


@pytest.mark.slow
def test_an_overdue_timer_waits_for_new_scripts(tmp_path):
    clock, members = ManualClock(), {"a": free_addresses(1)[0]}
    replica = Replica("a", members, tmp_path, clock=clock)
    old = replica.replicate(orders()())
    with replica:
        old.order()
    clock.advance(20)
    replica = Replica("a", members, tmp_path, clock=clock)
    new = replica.replicate(orders("CREATE TABLE other (a)", "ALTER TABLE ended ADD reason")())
    with replica:
        wait_until_sync(new.count, 60)
