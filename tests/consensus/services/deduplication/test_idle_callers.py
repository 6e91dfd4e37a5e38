"""A new caller ends the last burst of silent callers, and no call is applied twice as a result."""

import itertools
import random
from collections import Counter

import pytest

from consensus.machines.router import Router
from consensus.services.deduplication import records
from consensus.services.deduplication.headers import numbered, repeated
from consensus.services.deduplication.records import IDLE_CALLER_MS, CallRecords
from consensus.services.deduplication.service import CallService
from consensus.statemachine import GroupTime, run_steps
from tests.counting import lines_of


class Member:
    def __init__(self, release=(0, 12)):
        self.service = CallService(Router(), GroupTime(release=release))
        self._indexes = itertools.count(1)

    def admit(self, header, clock_ms):
        """Return "applied", "unknown", or the index of the original call."""
        index = next(self._indexes)
        found = self.service.state.admit(header, index, clock_ms, "", b"")
        return "applied" if found == index else found if isinstance(found, int) else "unknown"

    def snapshot(self):
        return b"".join(self.service.state.snapshot().chunks())

    def reload(self):
        """Load records that were created elsewhere, as those of a compatibility check are."""
        loaded = CallRecords()
        run_steps(loaded.load_steps([self.snapshot()]))
        self.service.replace_state(loaded)


def call(caller, number=1, finished=1):
    return numbered(str(caller).encode(), number, finished, b"")


@pytest.mark.parametrize("reloads", [False, True])
@pytest.mark.parametrize("release", [(0, 11), (0, 12)])
def test_the_last_burst_ends_after_an_hour_once_the_release_is_active(release, reloads):
    member = Member(release)
    assert {member.admit(call("script", number), 0) for number in range(1, 1001)} == {"applied"}
    member.admit(call("single"), 0)
    if reloads:
        member.reload()
    member.admit(call("soon"), IDLE_CALLER_MS)
    assert member.admit(call("single"), IDLE_CALLER_MS) == 1001
    assert len(member.snapshot()) > 10_000
    member.admit(call("late"), later_ms := 3 * IDLE_CALLER_MS)
    is_active = release == (0, 12)
    assert (len(member.snapshot()) < 1000) == is_active
    for attempt in call("script", 1000), repeated(call("script", 1000), 0):
        assert member.admit(attempt, later_ms) == ("unknown" if is_active else 1000)
    assert member.admit(call("single"), later_ms) == 1001
    assert member.admit(call("script", 1001), later_ms) == "applied"


def test_a_new_caller_costs_no_more_after_many_others():
    def cost(earlier):
        member = Member()
        for number in range(earlier):
            member.admit(call(number), 0)
        for number in 1, 2:
            member.admit(call("busy", number), 2 * IDLE_CALLER_MS)
        return lines_of(member.admit, call("new"), 2 * IDLE_CALLER_MS)

    assert cost(2000) == cost(2)


def attempts(rng):
    """Return the time, call and header of attempts that arrive in any order, also hours late."""
    found = []
    for caller in range(12):
        sent_ms, number = rng.randrange(6 * IDLE_CALLER_MS), 1
        for _ in range(rng.randint(1, 3)):
            first = number
            for _ in range(rng.choice([1, 2, 6])):
                header = call(caller, number, first)
                for each in [header, *[repeated(header, sent_ms)] * rng.randrange(3)]:
                    delay_ms = rng.randrange(rng.choice([10, 10, 10, 4 * IDLE_CALLER_MS]))
                    found.append((sent_ms + delay_ms, (caller, number), each))
                number += 1
            sent_ms += rng.randrange(rng.choice([100, 3 * IDLE_CALLER_MS]))
    return sorted(found)


def run_history(seed):
    """Return how often each call was applied, and how many outcomes the rule has changed."""
    rng, applied, changed = random.Random(seed), Counter(), 0
    member, restarting, former = Member(), Member(), Member((0, 11))
    for clock_ms, name, header in attempts(rng):
        outcome = member.admit(header, clock_ms)
        applied[name] += outcome == "applied"
        assert restarting.admit(header, clock_ms) == outcome
        changed += former.admit(header, clock_ms) != outcome
        if rng.random() < 0.1:
            restarting.reload()
            assert restarting.snapshot() == member.snapshot()
    return applied, changed


def test_no_delayed_or_repeated_attempt_is_applied_twice():
    histories = [run_history(seed) for seed in range(60)]
    assert {count for applied, _ in histories for count in applied.values()} == {0, 1}
    assert sum(changed for _, changed in histories) > 100


def test_these_histories_would_expose_an_eviction_by_age(monkeypatch):
    def evict(self, before_ms):
        while self._callers and next(iter(self._callers.values())).used_ms < before_ms:
            self._evict_caller()

    monkeypatch.setattr(records.CallRecords, "_finish_idle_callers", evict)
    assert any(max(run_history(seed)[0].values()) > 1 for seed in range(10))
