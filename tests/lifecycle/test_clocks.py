"""Histories with the faults of the lifecycle test, in which wall clocks step and differ.

The model of the other histories has one clock, so these check one lock instead of every call.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator
from random import Random

import pytest

from consensus import ConsensusError, MethodMachine, command, context, query, with_options
from consensus.services.time.timekeeper import FIRST_TIMEOUT_S, Timekeeper
from consensus.testing import HostClocks, ReplicaGroup
from consensus.testing.lifecycle import Setup, Step, Subject, Violation, check_lifecycle
from consensus.testing.lifecycle.registry import OPERATIONS, Choices
from consensus.testing.lifecycle.run import Run, Skip
from consensus.testing.lifecycle.search import PATIENCE_S, _perform
from statemachines import Locks
from statemachines.recipes.leases import VALID_SHARE
from tests.lifecycle.faults import FAULTS

pytestmark = pytest.mark.slow

TTL_S = 60
SHIFTS_S = (0, 0, 120, -120, 86_400, -86_400, 365 * 86_400)


class Holders:
    """Runs a history; a step ``acquire`` asks for the lock as a new owner."""

    def __init__(self) -> None:
        self.clocks = HostClocks()
        self.grants = 0
        self._valid_until_s = 0.0
        self._owners = 0

    def run(self, steps: Iterable[Step]) -> None:
        options = {"clock": self.clocks}
        with Run([Subject(Locks)], Setup(), PATIENCE_S, options) as run:
            for step in steps:
                if step.operation in OPERATIONS:
                    _perform(run, step)
                else:
                    with contextlib.suppress(Skip):
                        getattr(self, step.operation)(run, **step.arguments)
            run.settle()
            self.expire(run)

    def step_clock(self, run: Run, member: int | str, seconds: float) -> None:
        for name in list(run.members) if member == "all" else [run.member(member).name]:
            self.clocks.ahead_s[name] = seconds

    def acquire(self, run: Run, member: int = 0, timeout_s: float = 0.3) -> None:
        name, sent_s = run.replica(run.member(member)).name, self.clocks.steady_s()
        locks = with_options(run.group.proxy(Locks, member=name), timeout_s=timeout_s)
        self._owners += 1
        with contextlib.suppress(ConsensusError):
            if locks.acquire("lock", f"owner {self._owners}", TTL_S * 1000)["held"]:
                if (left_s := self._valid_until_s - sent_s) > 0:
                    details = f"{name} granted the lock {left_s:g} s before it was lost"
                    raise Violation(7, "two holders", details)
                self.grants, self._valid_until_s = self.grants + 1, sent_s + TTL_S * VALID_SHARE

    def expire(self, run: Run) -> None:
        """The lock becomes free again. An earlier call with an unknown outcome may still get it."""
        run.settle()
        grants = self.grants
        for _ in range(3):
            self.clocks.advance(2 * TTL_S)
            self.acquire(run, timeout_s=PATIENCE_S)
            if self.grants > grants:
                return
        raise AssertionError("the lock does not expire")


def random_steps(seed: int, count: int) -> Iterator[Step]:
    random = Random(seed)
    choices = Choices(random, [], 0)
    yield Step("acquire", timeout_s=PATIENCE_S)
    for _ in range(count):
        if random.random() < 0.6:
            member = random.choice([0, 1, 2, "leader", "all"])
            yield Step("step_clock", member=member, seconds=random.choice(SHIFTS_S))
        name = random.choice(FAULTS)
        yield Step(name, **OPERATIONS[name].draw(choices))
        yield Step("expire") if random.random() < 0.05 else Step("acquire", member=choices.member())


@pytest.mark.parametrize("seed", range(2))
def test_a_lock_has_one_holder_whatever_the_wall_clocks_do(seed: int) -> None:
    Holders().run(random_steps(seed, 20))


@pytest.mark.parametrize("member", [2, "all"])
def test_members_that_trust_their_own_clocks_are_found(member, monkeypatch) -> None:
    steps = [
        Step("acquire", timeout_s=PATIENCE_S),
        Step("step_clock", member=member, seconds=120),
        Step("crash", member=member),
        Step("settle"),
        Step("acquire", member=2, timeout_s=PATIENCE_S),
    ]
    Holders().run(steps)
    monkeypatch.setattr(Timekeeper, "open", lambda self: None)
    monkeypatch.setattr(Timekeeper, "start", lambda self, *args: None)
    with pytest.raises(Violation, match="two holders"):
        Holders().run(steps)


class Reminders(MethodMachine):
    def __init__(self) -> None:
        self.rung: list[tuple[int, float]] = []

    @command
    def remind(self, number: int, repeats: bool) -> None:
        context.schedule(self.ring, number, after=1, every=900 if repeats else None, key=number % 3)

    @command
    def ring(self, number: int) -> None:
        self.rung.append((number, context.time()))
        context.emit(number)

    @query
    def read(self) -> list[tuple[int, float]]:
        return self.rung


def test_a_machine_with_timers_passes_a_history() -> None:
    check_lifecycle(Reminders, arguments={"ring": None}, seeds=[1], shrink_s=0)


@pytest.mark.slow
def test_a_member_behind_a_slow_link_learns_a_time_that_stands_still() -> None:
    with ReplicaGroup(Locks, election_timeout_ms=5000, heartbeat_interval_ms=200) as group:
        follower = min(set(group.names) - {group.leader()})
        group.stop(follower)
        group._network.delay(follower, FIRST_TIMEOUT_S / 2)
        group.start(follower, wait=False)
        group.replicas[follower].wait_ready(30)
        assert group.replicas[follower].health(30).ready
