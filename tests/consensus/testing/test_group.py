"""The group for users' tests."""

import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta

import pytest

from consensus import (
    ConfigError,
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
from tests.waiting import wait_until_sync


class Sample(MethodMachine):
    def __init__(self):
        self.ids = []

    @command
    def time(self) -> datetime:
        return context.now()

    @command
    def draw(self) -> None:
        self.ids.append(uuid.uuid4())  # raftyard: allow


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
        self.db.execute("INSERT INTO draws VALUES (?)", (uuid.uuid4().hex,))  # raftyard: allow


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


def test_a_member_keeps_its_own_options_unless_its_start_fails(replica_group):
    def priorities():
        statuses = [group.replicas[name].status().engine for name in group.names]
        return [each.details.get("leader_priority") for each in statuses]

    group = replica_group(Counter, start=False, leader_priority=1)
    assert not group.replicas
    group.start("b", leader_priority=2)
    group.start("a")  # a majority, which must not wait for a leader yet
    group.start()
    assert priorities() == [1, 2, 1]
    with pytest.raises(ConfigError, match="'b' is running"):
        group.start("b", leader_priority=3)
    with pytest.raises(TypeError, match="leader_priorty"):
        group.restart("b", leader_priorty=3)
    group.restart("c", leader_priority=3)
    group.start()
    assert priorities() == [1, 2, 3]
    assert group.replicas["b"].directory == group.directory / "b"


def terms(group):
    return {replica.status().engine.term for replica in group.replicas.values()}


def block(group, names, until):
    """Let the event loops of these members stand still, as on a busy host."""

    async def wait(node):
        until()

    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda name: group.replicas[name]._run(wait), names))


@pytest.mark.slow
@pytest.mark.parametrize("slow", ["leader", "followers", "disk"])
def test_slow_members_cause_no_election(replica_group, slow):
    def stall():
        time.sleep(1)  # five election timeouts
        has_stalled.set()

    group, has_stalled = replica_group(Counter, timeout_s=60), threading.Event()
    leader, before = group.leader(), terms(group)
    if slow == "disk":
        host = group.replicas[leader]._started()
        host.read(lambda runner: runner.node.engine.member.store(stall))
    else:
        block(group, [leader] if slow == "leader" else set(group.names) - {leader}, stall)
    assert group.proxy(Counter).add(1) == 1
    assert has_stalled.wait(60)
    assert (group.leader(), terms(group)) == (leader, before)


@pytest.mark.slow
def test_a_slow_leader_is_replaced_if_the_test_sets_the_timeout(replica_group):
    group = replica_group(Counter, election_timeout_ms=200)
    leader = group.leader()
    other = group.replicas[min(set(group.names) - {leader})]

    def is_replaced():
        return other.status().engine.leader not in (None, leader)

    block(group, [leader], lambda: wait_until_sync(is_replaced, 60))
