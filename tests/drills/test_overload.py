"""The drill for more calls than a group can apply."""

import asyncio

import pytest

from consensus import QueueFull, with_options
from tests.drills.shop import drill as drill

pytestmark = pytest.mark.slow

SLOW_ADD = "self.items.append(item)", "self.items.append(item); time.sleep(0.05)"


@pytest.mark.drill("overloaded")
def test_a_burst_is_rejected_and_fewer_calls_succeed(drill):
    drill.found(drill.release(SLOW_ADD))
    add = with_options(drill.shop("a"), timeout_s=2).add.aio
    items = [f"burst {number}" for number in range(200)]

    async def burst():
        return await asyncio.gather(*map(add, items), return_exceptions=True)

    outcomes = dict(zip(items, asyncio.run(burst()), strict=True))
    drill.advice("overloaded", "Send fewer calls")
    stored = drill.shop("a").read()
    rejected = [item for item, outcome in outcomes.items() if isinstance(outcome, QueueFull)]
    assert rejected
    assert set(stored).isdisjoint(rejected)
    assert {item for item, outcome in outcomes.items() if outcome is None} <= set(stored)
    drill.acknowledged[:] = stored
    for item in rejected[:5]:
        drill.shop("a").add(item)
        drill.acknowledged.append(item)
    drill.ends_well()
