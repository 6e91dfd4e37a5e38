"""How much work a member logs, in simulated time. The commands' durations fix the capacity."""

import asyncio
import functools
import random
import sys

import pytest

from consensus.node.window import Window
from tests.consensus.node.simulated import Group, simulated


@pytest.mark.slow_variants
@pytest.mark.parametrize("seconds", [0.05, 0.01])
@pytest.mark.parametrize("members", [1, 3])
@pytest.mark.parametrize("commit_s", [0.003, 0.06, 0.3])
@simulated
async def test_a_group_keeps_serving_at_five_times_its_capacity(seconds, members, commit_s):
    async with Group(3, commit_s) as group:
        loads = [group.offer(5 / seconds / members, 15, seconds, member=n) for n in range(members)]
        outcomes = functools.reduce(lambda a, b: a + b, await asyncio.gather(*loads))
        assert outcomes.keys() <= {"Applied", "QueueFull", "OutcomeUnknown"}
        assert group.rate(5, 15) * seconds > 0.7
        assert outcomes["OutcomeUnknown"] < outcomes.total() * 0.02
        assert await group.recovery_s() < 0.5


@simulated
async def test_members_that_share_the_load_keep_the_backlog_short():
    """Linearizable reads, and so the readiness checks, wait for that backlog."""
    async with Group(3, commit_s=0.15) as group:
        loads = asyncio.gather(*(group.offer(30, 20, 0.05, member=n) for n in range(3)))
        await asyncio.sleep(6)
        for _ in range(100):
            await asyncio.sleep(0.1)
            assert sum(len(run.commands) for run in group.nodes[0].unapplied()) * 0.05 < 0.8
        await loads


@simulated
async def test_without_the_window_the_same_load_is_an_outage(monkeypatch):
    monkeypatch.setattr(Window, "room", lambda self: sys.maxsize)
    async with Group() as group:
        outcomes = await group.offer(100, 15, 0.05)
        assert outcomes["OutcomeUnknown"] > outcomes.total() * 0.8
        assert await group.recovery_s() > 30


@pytest.mark.slow_variants
@pytest.mark.parametrize("members", [1, 2, 3])
@simulated
async def test_an_overloaded_group_leaves_time_to_catch_up(members):
    async with Group(3) as group:
        machine = group.nodes[0].machine
        loads = asyncio.gather(*(group.offer(60, 45, 0.05, member=n) for n in range(members)))
        await asyncio.sleep(15)
        busy_s = machine.busy_s
        await asyncio.sleep(30)
        assert 0.8 < (machine.busy_s - busy_s) / 30 < 0.89
        assert all(outcomes["Applied"] > 30 for outcomes in await loads), "no member starves"


@pytest.mark.slow_variants
@pytest.mark.parametrize(("commit_s", "more_commits"), [(0.3, 1), (0.03, 2), (0.001, 3)])
@simulated
async def test_a_burst_of_cheap_commands_takes_few_more_commits(commit_s, more_commits):
    async with Group(1, commit_s) as group:
        assert await group.gather(10_000, 0.00001) == {"Applied": 10_000}
        assert len(group.nodes[0].engine.batches) <= 1 + more_commits


@simulated
async def test_a_large_burst_fits_into_a_timeout_of_three_commits():
    async with Group(1, commit_s=0.3) as group:
        assert await group.gather(2000, 0.00001, timeout_s=0.9) == {"Applied": 2000}


@pytest.mark.parametrize("commit_s", [0.003, 0.3])
@simulated
async def test_a_burst_that_fits_into_its_timeout_is_applied_in_order(commit_s):
    async with Group(1, commit_s) as group:
        assert await group.gather(600, 0.01) == {"Applied": 600}
        assert group.nodes[0].machine.applied == [f"work{n}" for n in range(1, 601)]
        assert group.nodes[0].status().problems == ()


@pytest.mark.slow_variants
@pytest.mark.parametrize(("commit_s", "batch_s"), [(0.3, 0), (0.003, 0.1), (0.003, 0.6)])
@simulated
async def test_distance_and_a_cost_per_batch_do_not_shrink_the_window(commit_s, batch_s):
    async with Group(1, commit_s, batch_s) as group:
        await group.call(0)
        assert await group.offer(300, 12, 0.0001) == {"Applied": 3600}
        assert group.now_s < 12.5 + 2 * commit_s + 4 * batch_s


@simulated
async def test_slow_commands_of_another_member_do_not_shrink_the_window():
    async with Group(2) as group:
        slow = asyncio.ensure_future(group.offer(2, 15, 1.0, member=1))
        assert await group.offer(100, 15, 0.00001, timeout_s=20) == {"Applied": 1500}
        await slow


@simulated
async def test_an_idle_member_forgets_that_its_commands_were_cheap():
    async with Group() as group:
        await group.gather(3000, 0.00001)
        await asyncio.sleep(2.5)
        assert (await group.gather(1000, 0.05))["OutcomeUnknown"] < 10
        assert await group.recovery_s() < 0.5


@simulated
async def test_a_trickle_of_slow_commands_shrinks_an_open_window():
    async with Group() as group:
        await group.gather(3000, 0.00001)
        assert (await group.offer(150, 30, 0.01))["OutcomeUnknown"] < 45
        assert await group.recovery_s() < 0.5


@pytest.mark.slow_variants
@pytest.mark.parametrize("seed", range(12))
@simulated
async def test_generated_loads_never_become_an_outage(seed):
    rng = random.Random(seed)
    seconds, slow_share = rng.choice([0.05, 0.1, 0.2]), rng.choice([0.1, 0.5, 1])
    members, timeout_s = rng.randint(1, 3), rng.choice([3, 7])
    capacity = 1 / (seconds * slow_share)
    rate = min(capacity * rng.choice([2, 5, 10]), 500) / members

    def cost_s():
        return rng.uniform(0.5, 1.5) * seconds if rng.random() < slow_share else 0.00001

    async with Group(members, rng.choice([0.002, 0.03, 0.1])) as group:
        loads = [
            group.offer(rate, 20, cost_s, timeout_s=timeout_s, member=n) for n in range(members)
        ]
        renewals = group.offer(2, 20, 0.00001, kind="renew")
        *_, renewed = await asyncio.gather(*loads, renewals)
        assert renewed == {"Applied": 40}
        assert group.rate(8, 20) > 0.6 * capacity
        assert await group.recovery_s() < 2
