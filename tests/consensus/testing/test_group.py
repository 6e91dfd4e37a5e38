"""The group for users' tests."""

import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta

import pytest

from consensus import (
    MethodMachine,
    ProposalDropped,
    ReadFailed,
    Stopped,
    command,
    context,
    events,
    with_options,
)
from consensus.pytest_plugin import replica_group as replica_group
from consensus.testing import ReplicaGroup
from statemachines import Counter, Locks, SqliteMachine, hold
from tests.consensus.calls.ledger import Ledger


class Sample(MethodMachine):
    def __init__(self):
        self.ids = []

    @command
    def time(self) -> datetime:
        return context.now()

    @command
    def draw(self) -> None:
        self.ids.append(uuid.uuid4())


def test_only_the_test_advances_the_clock(replica_group):
    group = replica_group(Locks, Sample)
    locks, start = group.proxy(Locks), group.clock.now()
    locks.acquire("disk", "me", ttl_ms=3_600_000)
    group.advance(3599)
    assert locks.holder("disk")
    group.advance(timedelta(seconds=2))
    assert locks.holder("disk") is None
    assert group.proxy(Sample).time() == start + timedelta(seconds=3601)


@pytest.mark.parametrize("crash", [False, True])
@pytest.mark.slow_variants
def test_a_restart_restores_a_snapshot_and_a_crash_replays_the_log(replica_group, crash):
    group = replica_group({"visits": Counter})
    counter = group.proxy(Counter, "visits")
    counter.add(5)
    group.restart(crash=crash)
    assert counter.add(1) == 6
    assert any((group.replicas["a"].directory / "snap").iterdir()) != crash


def test_the_majority_continues_during_a_partition(replica_group):
    group = replica_group(Counter)
    old = group.leader()
    group.partition(old)
    assert group.proxy(Counter).add(1) == 1
    assert group.leader() != old
    separated = group.proxy(Counter, member=old)
    with pytest.raises(ReadFailed):
        with_options(separated, timeout_s=0.05).read()
    group.heal()
    assert with_options(separated, consistency="serializable").read() == 1


def test_a_broken_rule_fails_the_test_even_if_the_caller_ignores_it():
    with pytest.raises(AssertionError, match="draw"), ReplicaGroup(Sample) as group:
        sample = group.proxy(Sample)
        with pytest.raises(AssertionError, match="draw"):
            sample.draw()


def test_an_instance_is_refused():
    with pytest.raises(TypeError, match="pass a class"):
        ReplicaGroup(Counter())


@pytest.mark.parametrize(
    "fault", ["stop", "partition", pytest.param("restart", marks=pytest.mark.slow)]
)
@pytest.mark.slow_variants
def test_streams_and_recipes_move_to_another_member(replica_group, fault):
    group = replica_group(Ledger, Locks)
    ledger, locks = group.proxy(Ledger), group.proxy(Locks)
    with ThreadPoolExecutor(1) as pool, events(ledger) as stream, hold(locks, "a", ttl_s=600):
        first = pool.submit(stream.get, 60)
        ledger.echo(None)
        getattr(group, fault)(*() if fault == "restart" else "a")
        ledger.announce("one")
        assert first.result().value == "one"
        group.heal()
        ledger.announce("two")
        assert stream.get(60).value == "two"
    assert locks.holder("a") is None


def test_calls_end_with_the_group():
    with ReplicaGroup(Counter, size=1) as group:
        counter = group.proxy(Counter)
        group.stop()
        with pytest.raises(ProposalDropped, match="every member is stopped"):
            with_options(counter, timeout_s=0.05).add(1)
    with pytest.raises(Stopped):
        counter.add(1)


class Draws(SqliteMachine):
    migrations = ("CREATE TABLE draws (id)",)

    @command
    def draw(self) -> None:
        self.db.execute("INSERT INTO draws VALUES (?)", (uuid.uuid4().hex,))


@pytest.mark.parametrize("machine", [Draws, Sample])
def test_leaving_the_group_compares_the_states(machine):
    with (
        pytest.raises(AssertionError, match=f"the state differs .* {machine.__name__}"),
        ReplicaGroup(machine, checking=False) as group,
    ):
        group.proxy(machine).draw()


@pytest.mark.slow_variants
@pytest.mark.parametrize("fault", [ReplicaGroup.stop, ReplicaGroup.partition])
def test_a_difference_is_reported_once_and_without_an_absent_member(replica_group, fault):
    group = replica_group(Draws)
    fault(group, "c")
    assert group.problems() == []
    group.proxy(Draws).draw()
    (problem,) = group.problems()
    assert "Draws.draws on a is not as on b." in problem
    group.proxy(Draws).draw()  # the difference at the next index does not fail the test


class Text(MethodMachine):
    def __init__(self):
        self.text = ""

    @command
    def add(self, text: str) -> None:
        self.text += text


@pytest.mark.slow
def test_surrogates_that_a_snapshot_has_joined_are_a_difference(replica_group):
    group = replica_group(Text)
    for text in "\U0001f600", "\ud83d":
        group.proxy(Text).add(text)
    group.settle()
    group.restart("a")
    assert group.problems() == []
    group.proxy(Text).add("\ude00")
    group.settle()
    group.restart("a")
    assert "Text.text on a is not as on b, c" in group.problems()[0]
