"""Timers in unit tests, and in groups of machines in memory and on disk."""

import contextlib
import random
from datetime import UTC, datetime, timedelta

import pytest

from consensus import MethodMachine, Node, Refused, command, context, query
from consensus.engines.local import LocalEngine
from consensus.machines.timers.pending import Timer, Timers, change_text
from consensus.services.time.schedule import encode_command
from consensus.testing.clock import START, ManualClock
from statemachines.sqlite import SqliteMachine
from tests.statemachines.sessions import encode_plain, in_sessions
from tests.waiting import wait_until


class Alarms:
    @command
    def set(self, text, key=None, fail=False, at=None, after=None, every=None):
        context.schedule(self.ring, text, key=key, at=at, after=after, every=every)
        if fail:
            raise Refused("not now")

    @command
    def unset(self, key):
        context.cancel(key)

    @command
    def ring(self, text: str):
        self.keep(text, round((context.now() - START).total_seconds()))

    @query
    def identity(self):
        return context.group_id()


class InMemory(Alarms, MethodMachine):
    def __init__(self):
        self.rung = []

    def keep(self, text, second):
        self.rung.append((text, second))

    @query
    def read(self):
        return self.rung


class OnDisk(Alarms, SqliteMachine):
    migrations = ("CREATE TABLE rung (text, second)",)

    def keep(self, text, second):
        self.db.execute("INSERT INTO rung VALUES (?, ?)", (text, second))

    @query
    def read(self):
        return [tuple(row) for row in self.db.execute("SELECT * FROM rung ORDER BY rowid")]


def set_alarms(alarms):
    alarms.set("date", at=START + timedelta(seconds=25))
    alarms.set("duration", after=5)
    alarms.set("replaced", key="a", after=1)
    alarms.set("replacement", key="a", after=timedelta(seconds=15))
    alarms.set("cancelled", key=("b", 1), after=2)
    alarms.unset(("b", 1))
    alarms.unset("unknown")
    alarms.set("period", key="p", every=10)
    with pytest.raises(Refused):
        alarms.set("undone", key="p", after=3, fail=True)


RUNG = [("duration", 5), ("period", 10), ("replacement", 15), ("period", 20), ("date", 25)]


def test_timers_run_at_their_times_in_a_unit_test():
    alarms = InMemory()
    with context.testing(START) as test:
        set_alarms(alarms)
        test.advance(4.999)
        assert alarms.rung == []
        test.advance(timedelta(seconds=25))
        alarms.unset("p")
        test.advance(100)
    assert (alarms.rung, test.events) == (RUNG, [])


@pytest.mark.parametrize(
    ("options", "error", "text"),
    [
        ({}, ValueError, "needs at=, after= or every="),
        ({"at": START, "after": 1}, ValueError, "either"),
        ({"at": datetime(2030, 1, 1)}, ValueError, "time zone"),
        ({"at": 5}, TypeError, "after= takes a duration"),
        ({"after": START}, TypeError, "timedelta or seconds"),
        ({"after": float("nan")}, ValueError, "at most"),
        ({"after": 10**400}, ValueError, "at most"),
        ({"every": 0, "key": "k"}, ValueError, "positive"),
        ({"every": 1}, ValueError, "key="),
        ({"after": 1, "key": [1]}, TypeError, "not list"),
        ({"after": 1, "text": 5}, TypeError, "'text' must be str"),
    ],
)
def test_a_wrong_timer_is_refused_in_the_command_that_sets_it(options, error, text):
    with pytest.raises(error, match=text):
        InMemory().set(**{"text": "", **options})


@pytest.mark.parametrize("choose", [lambda m: m.read, lambda m: m.keep, lambda m: InMemory().ring])
def test_a_timer_calls_only_commands_of_its_machine(choose):
    class Wrong(InMemory):
        @command
        def begin(self):
            context.schedule(choose(self), after=1)

    with pytest.raises(TypeError, match="@command of the same machine"):
        Wrong().begin()


async def test_a_wrapped_machine_is_told_that_it_has_no_timers():
    async with Node(in_sessions(InMemory()), LocalEngine()) as node:
        applied = await node.propose(encode_plain(InMemory.encode("set", text="", after=1)))
    assert "another one wraps" in str(applied.result)


def test_the_heap_agrees_with_a_sorted_list_and_stays_small():
    timers, expected, choices = Timers(), {}, random.Random(1)
    for _ in range(3000):
        key, due_ms, is_date = str(choices.randrange(40)), choices.randrange(1000), choices.random()
        if choices.random() < 0.3:
            timers.change(change_text(key))
            expected.pop(key, None)
        else:
            timers.change(change_text(*Timer(key, "", is_date < 0.5, due_ms, 0, due_ms)))
            expected[key] = due_ms - 100 * (is_date < 0.5), timers.changes
        assert timers.earliest(100, 3) == sorted(expected.values())[:3]
    assert sum(map(len, timers._heaps)) < 200


@pytest.mark.parametrize("machine", [InMemory, OnDisk])
async def test_a_request_to_run_a_timer_sees_the_commands_before_it_in_its_batch(machine):
    clock = ManualClock()
    async with Node(machine(), LocalEngine(), clock=clock) as node:
        for key in "abc":
            await node.propose(machine.encode("set", text=key, key=key, after=1 + (key == "c")))
        a, b, c = (encode_command("run", machine=machine.__name__, timer=n) for n in (1, 2, 3))
        unset = [node.prepare_command(machine.encode("unset", key=key)) for key in "ab"]
        node.group.timekeeper.leading.clear()  # so that only these requests are logged
        clock.advance(1)
        await node.propose_batch([unset[0], a, b, b, unset[1], c])
        assert await node.query(machine.encode("read")) == [("b", 1)]


async def test_a_late_periodic_timer_runs_once_and_keeps_its_rhythm():
    clock = ManualClock()
    async with Node(InMemory(), LocalEngine(), clock=clock) as node:
        await node.propose(InMemory.encode("set", text="p", key="p", every=10))
        for seconds in (95, 4, 1):
            clock.advance(seconds)
            while await node.timers.propose_due():
                pass
        assert node.machine.rung == [("p", 95), ("p", 100)]


async def test_a_timer_runs_by_itself_and_a_pending_one_writes_nothing():
    async with Node(InMemory(), LocalEngine()) as node:
        await node.propose(InMemory.encode("set", text="later", at=None, after=3600))
        for number in range(1, 4):
            await node.propose(InMemory.encode("set", text="soon", after=0.02))
            await wait_until(lambda number=number: len(node.machine.rung) == number)
        assert node.status().applied_index == 7


@pytest.mark.slow
@pytest.mark.parametrize("machine", [InMemory, OnDisk])
def test_timers_run_once_through_restarts_failovers_and_a_restore(replica_group, machine, tmp_path):
    group = replica_group(machine)
    alarms = group.proxy(machine)
    set_alarms(alarms)
    group.restart(crash=True)
    group.advance(4.999)
    assert alarms.read() == []
    group.advance(7.001)
    group.restart()
    group.replicas["a"].backup(tmp_path / "backup")
    group.stop(group.leader(), crash=True)
    group.advance(17)
    group.start()
    assert [group.proxy(machine, member=name).read() for name in "abc"] == [RUNG] * 3

    identities = [alarms.identity()]
    for _ in range(2):
        group.restore(tmp_path / "backup", size=1)
        identities.append(alarms.identity())
    group.advance(1)
    late = [("replacement", 29), ("period", 29), ("date", 29), ("period", 30)]
    assert alarms.read() == [*RUNG[:2], *late]
    group.restart()
    assert alarms.identity() == identities[-1]
    assert identities[0] == ""
    assert len(set(identities)) == 3


class Savepoints(OnDisk):
    @command
    def set_in_blocks(self):
        self.set("before", key="a", after=1)
        with self.db:
            self.set("outer", after=2)
            with contextlib.suppress(Refused), self.db:
                self.unset("a")
                with self.db:
                    self.set("inner", after=3)
                self.set("failed", after=4, fail=True)
            self.set("after", after=5)


def test_a_savepoint_that_is_rolled_back_undoes_its_changes_of_timers():
    with context.testing(START) as test:
        alarms = Savepoints()
        alarms.set_in_blocks()
        test.advance(10)
    assert alarms.read() == [("before", 1), ("outer", 2), ("after", 5)]


def test_a_date_in_another_time_zone_is_the_same_moment():
    alarms = InMemory()
    with context.testing(START) as test:
        alarms.set("", at=datetime.fromisoformat("2030-01-01T02:00:07+02:00"))
        test.advance(60)
    assert (alarms.rung, test.now) == ([("", 7)], datetime(2030, 1, 1, 0, 1, tzinfo=UTC))
