"""The comparison of timers hashes each timer once."""

from collections import Counter
from random import Random
from types import SimpleNamespace

import pytest

from consensus import MethodMachine
from consensus.machines.adapter import adapter_of
from consensus.machines.router import SingleRouter
from consensus.machines.signatures.encoding import encode_call
from consensus.machines.timers.pending import Timer, change_text
from consensus.services.time import comparison
from consensus.services.time.comparison import TimerComparison, timer_hash
from consensus.services.time.schedule import Schedule
from consensus.statemachine import GroupTime, run_steps


class Shop(MethodMachine):
    pass


class Member:
    def __init__(self):
        self.router = SingleRouter(adapter_of(Shop()))
        self.schedule = Schedule(self.router, GroupTime())
        self.monitor = SimpleNamespace(
            exchange=SimpleNamespace(table=None), hasher=SimpleNamespace(seconds=0)
        )
        self.comparison = TimerComparison(self.monitor, self.router, self.schedule.take_frozen)

    def set(self, key, method="expire", due_ms=1000, is_date=False, every_ms=0):
        call = encode_call(method, {"key": key}, checked=True).decode()
        timer = Timer(f"i{key}", call, is_date, due_ms, every_ms, due_ms, "")
        self.schedule.apply_changes("Shop", 1, [change_text(*timer)])

    def cancel(self, key):
        self.schedule.apply_changes("Shop", 1, [change_text(f"i{key}")])

    def run_first(self):
        for timers in self.schedule.timers.values():
            for due_ms, number in timers.earliest(0):
                timers.take({"timer": number}, due_ms, 0)

    def restore(self):
        loaded = Schedule(self.router, GroupTime())
        run_steps(loaded.load_steps(self.schedule.snapshot().chunks()))
        self.schedule.replace(loaded)

    def all_hashed(self):
        sums = Counter()
        for timers in self.schedule.timers.values():
            for timer in timers.pending.values():
                sums[f"Shop.{timer.method}"] += timer_hash(timer)
        return dict(sums)

    async def reported(self):
        return await self.comparison._hash(self.schedule.take_frozen().changes)


@pytest.mark.parametrize("seed", range(5))
async def test_the_sums_are_those_of_all_pending_timers(seed):
    member, rng = Member(), Random(seed)

    def set_timer():
        method, every_ms = rng.choice(["expire", "remind"]), rng.choice([0, 100])
        member.set(rng.randrange(8), method, rng.randrange(5000), rng.random() < 0.5, every_ms)

    usual = [set_timer, set_timer, member.run_first, lambda: member.cancel(rng.randrange(8))]
    rare = [
        member.restore,
        lambda: member.schedule.replace(Schedule(member.router, GroupTime())),
        lambda: member.schedule.resume(7, 0, 0, ""),
        lambda: member.schedule.set_offset(0, member.schedule.time.offset_ms - 1, back=True),
    ]
    for index in range(300):
        for _ in range(rng.randrange(4)):
            rng.choice(usual * 8 + rare)()
        member.schedule.freeze(index)
        expected = member.all_hashed()
        set_timer()
        if rng.random() < 0.6:  # otherwise the comparison is still busy
            assert await member.reported() == expected


async def test_only_new_timers_are_hashed_and_the_interval_does_not_grow(monkeypatch):
    member, hashed = Member(), []
    monkeypatch.setattr(comparison, "timer_hash", lambda timer, _: hashed.append(timer.key) or 1)
    for key in range(500):
        member.set(key)
    member.schedule.freeze(1)
    assert await member.reported() == {"Shop.expire": 500}
    hashed.clear()
    member.set(500)
    member.set(501)
    member.cancel(501)
    member.cancel(0)
    member.schedule.freeze(2)
    assert await member.reported() == {"Shop.expire": 500}
    assert hashed == ["i500"]
    assert member.monitor.hasher.seconds == 0
