"""A one-time timer whose command fails is kept until it is retried, replaced or discarded."""

from __future__ import annotations

import httpx
import pytest

from consensus import ConfigError, MethodMachine, Refused, command, context, query
from consensus.errors import IncompatibleProgram, OutcomeUnknown
from consensus.machines.timers import pending
from consensus.problems import Code
from consensus.testing import ReplicaGroup
from statemachines.sqlite import SqliteMachine


class Seats(MethodMachine):
    def __init__(self):
        self.known, self.expired = [], []

    @command
    def plan(self, seat: str, after: float = 0) -> None:
        context.schedule(self.expire, seat, after=after, key=seat or None)

    @command
    def plan_unless_pending(self, seat: str) -> None:
        context.schedule_unless_pending(self.expire, seat, after=60, key=seat)

    @command
    def cancel(self, seat: str) -> None:
        context.cancel(seat)

    @command
    def register(self, seat: str) -> None:
        self.known.append(seat)

    @command
    def expire(self, seat: str) -> None:
        if seat == "refused":
            raise Refused(seat)
        if seat == "huge":
            raise MemoryError
        self.expired.append(seat)
        self.known.remove(seat)

    @query
    def read(self) -> list[str]:
        return self.expired


class StoredSeats(SqliteMachine):
    migrations = ("CREATE TABLE seats (name, is_expired)",)

    @command
    def plan(self, seat: str) -> None:
        context.schedule(self.expire, seat, after=0, key=seat or None)

    @command
    def register(self, seat: str) -> None:
        self.db.execute("INSERT INTO seats VALUES (?, 0)", [seat])

    @command
    def expire(self, seat: str) -> None:
        if not self.db.execute("UPDATE seats SET is_expired = 1 WHERE name = ?", [seat]).rowcount:
            raise ValueError(seat)

    @query
    def read(self) -> list[str]:
        return [name for (name,) in self.db.execute("SELECT name FROM seats WHERE is_expired")]


@pytest.fixture
def group():
    with ReplicaGroup(Seats, size=1) as running:
        yield running


def fail(group, *seats, machine=Seats):
    for seat in seats:
        group.proxy(machine).plan(seat)
        group.advance(0)


def kept(group):
    """Return the key and the failures of each kept timer, which all members must agree on."""

    async def of_member(node):
        await node.read_index(30)
        (timers,) = node.group.machine.schedule.timers.values()
        return [each for each in timers.pending.values() if each.is_kept]

    first, *others = (replica._run(of_member) for replica in group.replicas.values())
    assert all(each == first for each in others)
    return [(each.key.strip('"')[:1], each.failures) for each in first]


def test_it_is_a_warning_and_does_not_run_by_itself(group):
    fail(group, "a", "refused")
    group.advance(30 * 24 * 3600)
    assert kept(group) == [("a", 1)]
    report = group.replicas["a"].report()
    assert (report.timers_kept, report.timers_pending, report.next_timers) == (1, {"Seats": 0}, ())
    (problem,) = report.problems
    assert problem.code is Code.TIMER_FAILING and "waits for a switch or a retry" in problem


@pytest.mark.parametrize("change", ["cancel", "plan_unless_pending", "plan"])
def test_a_command_cancels_or_replaces_it(group, change):
    fail(group, "a")
    seats = group.proxy(Seats)
    seats.register("a")
    getattr(seats, change)("a")
    group.advance(60)
    assert (kept(group), group.replicas["a"].retry_timers()) == ([], 0)
    assert seats.read() == ([] if change == "cancel" else ["a"])


def test_an_operator_selects_timers_as_they_are_listed(group):
    replica = group.replicas["a"]
    fail(group, "a", "b" * 300, "")
    group.proxy(Seats).plan("pending", after=60)
    first, long, unnamed = (each.key for each in replica.report().failing_timers)
    assert replica.retry_timers("Seats.plan") == replica.retry_timers("Other.expire") == 0
    assert replica.retry_timers("Seats.expire", long) == 1
    group.advance(0)
    assert kept(group) == [("a", 1), ("#", 1), ("b", 2)]
    assert replica.discard_timers("Seats.expire", unnamed) == 1
    assert replica.discard_timers("Seats.expire") == 2
    assert (kept(group), len(replica.list_timers())) == ([], 1)
    for wrong in ("",), ("expire",), ("", first), ("Seats.expire", 7):
        with pytest.raises(ConfigError):
            replica.discard_timers(*wrong)


def test_a_client_does_not_repeat_a_retry_whose_answer_is_lost(monkeypatch):
    post, retries = httpx.AsyncClient.post, []

    async def lose_first_answer(client, url, **options):
        response = await post(client, url, **options)
        if url.endswith("/timers/retry"):
            retries.append(url)
            if len(retries) == 1:
                raise httpx.ReadError("reset")
        return response

    monkeypatch.setattr(httpx.AsyncClient, "post", lose_first_answer)
    with ReplicaGroup(Seats, size=1, ports=True) as group:
        fail(group, "a")
        with pytest.raises(OutcomeUnknown):
            group.client().retry_timers()
        group.advance(0)
        assert kept(group) == [("a", 2)]


def test_at_the_limit_further_timers_end_and_retried_ones_stay(group, monkeypatch):
    monkeypatch.setattr(pending, "KEPT_MAX", 2)
    fail(group, "a", "b", "c")
    assert group.replicas["a"].retry_timers() == 2
    group.advance(0)
    assert kept(group) == [("a", 2), ("b", 2)]
    listed = group.replicas["a"].report().failing_timers
    assert [each.key for each in listed if each.has_ended] == ['"c"']


def test_a_failure_vote_ends_it(group):
    fail(group, "huge")
    assert kept(group) == []
    group.restart(crash=True)
    assert kept(group) == []


@pytest.mark.slow
@pytest.mark.parametrize("machine", [Seats, StoredSeats])
def test_members_agree_through_crashes_rebuilds_and_a_restore(machine, tmp_path):
    with ReplicaGroup(machine) as group:
        fail(group, "a", "b", "", machine=machine)
        group.restart(crash=True)
        assert kept(group) == [("a", 1), ("b", 1), ("#", 1)]
        group.proxy(machine).register("a")
        follower = next(each for name, each in group.replicas.items() if name != group.leader())
        assert follower.retry_timers() == 3
        group.advance(0)
        follower.rebuild()
        assert kept(group) == [("b", 2), ("#", 2)]
        group.restart(crash=True)
        assert kept(group) == [("b", 2), ("#", 2)]
        group.replicas["a"].backup(tmp_path / "backup")
        group.restore(tmp_path / "backup", size=1)
        group.proxy(machine).register("b")
        assert group.replicas["a"].retry_timers() == 2
        group.advance(0)
        assert group.proxy(machine).read() == ["a", "b"]
        assert [key for key, _ in kept(group)] == ["#"]


def release(base, label, **attributes):
    return type(base.__name__, (base,), {"__module__": __name__, **attributes}, label=label)


@pytest.mark.slow
@pytest.mark.parametrize("base", [Seats, StoredSeats])
def test_each_switch_retries_it_once(base, tmp_path):
    with ReplicaGroup(first := release(base, "1")) as group:
        fail(group, "a", "b", machine=first)
        group.proxy(first).register("a")
        group.restart(crash=True)
        group.advance(60)
        assert kept(group) == [("a", 1), ("b", 1)]
        for failures in 2, 3:
            group.switch(current := release(base, str(failures)))
            group.advance(60)
            group.restart(crash=True)
            group.advance(60)
            assert kept(group) == [("b", failures)]
            assert group.proxy(current).read() == ["a"]
        group.replicas["a"].backup(tmp_path / "backup")
        for label, failures in ("3", 3), ("4", 4):
            group.restore(tmp_path / "backup", size=1, machines=[release(base, label)])
            group.advance(60)
            assert kept(group) == [("b", failures)]


@pytest.mark.slow
@pytest.mark.parametrize("declaration", ["none", "renamed", "dropped"])
def test_a_release_must_declare_what_happened_to_its_command(declaration, tmp_path):
    @command(renamed_from="expire")
    def free(self, seat: str) -> None:
        self.expired.append(seat)

    attributes = {"renamed": {"free": free}, "dropped": {"__dropped__": ["expire"]}}
    own = {"__init__": Seats.__init__, "read": Seats.read, **attributes.get(declaration, {})}
    later = type("Seats", (MethodMachine,), {"__module__": __name__, **own}, label="2")
    with ReplicaGroup(first := release(Seats, "1"), size=1) as group:
        fail(group, "a", machine=first)
        if declaration == "none":
            group.replicas["a"].backup(tmp_path / "backup")
            with pytest.raises(IncompatibleProgram, match="no command 'expire'"):
                group.restore(tmp_path / "backup", size=1, machines=[later])
            return
        group.switch(later)
        group.advance(60)
        assert kept(group) == []
        assert group.proxy(later).read() == (["a"] if declaration == "renamed" else [])
