"""Histories with the faults of the lifecycle test, in which a named consumer waits for events."""

import asyncio
import itertools
from concurrent.futures import ThreadPoolExecutor
from random import Random

import pytest

from consensus import MethodMachine, command, context, with_options
from consensus.member.machine import GroupMachine
from consensus.member.member import GroupMember
from consensus.node import scheduler
from consensus.testing.lifecycle import Setup, Step, Subject
from consensus.testing.lifecycle.registry import OPERATIONS, Choices
from consensus.testing.lifecycle.run import Run
from consensus.testing.lifecycle.search import PATIENCE_S, _perform
from statemachines import subscribe
from tests.lifecycle.faults import FAULTS
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

TTL_S = 600
WAITS_MAX = 100_000


class Feed(MethodMachine):
    @command
    def post(self, number: int) -> None:
        if number % 8 == 7:
            context.emit(number)


async def post_together(feed, numbers):
    """Return the events of the acknowledged commands."""
    results = await asyncio.gather(*map(feed.post.aio, numbers), return_exceptions=True)
    return {
        each for each, error in zip(numbers, results, strict=True) if each % 8 == 7 and not error
    }


@pytest.fixture
def waits(monkeypatch):
    """Apply batches in small parts, and end a poll that spins instead of blocking its member."""
    counter, wait_emitted = itertools.count(), GroupMember.wait_emitted

    def counted(*arguments):
        assert next(counter) < WAITS_MAX
        return wait_emitted(*arguments)

    monkeypatch.setattr(GroupMember, "wait_emitted", counted)
    monkeypatch.setattr(GroupMachine, "part_entries", 2)
    monkeypatch.setattr(scheduler, "SLICE_S", 0)
    return counter


@pytest.mark.parametrize("seed", range(2))
def test_a_consumer_gets_each_event_of_batches_that_are_applied_in_parts(waits, seed):
    random, acknowledged, received = Random(seed), set(), []
    with Run([Subject(Feed)], Setup(), PATIENCE_S, {}) as run, ThreadPoolExecutor(1) as pool:
        feed = run.group.proxy(Feed)
        loop = subscribe(feed, name="reader", ttl_s=TTL_S)
        reading = pool.submit(lambda: received.extend(each.value for each in loop))
        try:
            wait_until_sync(lambda: feed.post(7) or bool(received), PATIENCE_S)
            for first in range(8, 96, 8):
                hurried = with_options(feed, timeout_s=0.3)
                acknowledged |= asyncio.run(post_together(hurried, range(first, first + 8)))
                name = random.choice([each for each in FAULTS if each != "advance_clock"])
                _perform(run, Step(name, **OPERATIONS[name].draw(Choices(random, [], 0))))
            run.settle()
            feed.post(103)
            polls = itertools.count(1)

            def has_ended():
                if next(polls) % 100 == 0:  # a claim that could not be released must expire
                    run.group.advance(2 * TTL_S)
                return 103 in received or reading.done()

            wait_until_sync(has_ended, PATIENCE_S)
        finally:
            loop.close()
        reading.result()
    assert next(waits) < WAITS_MAX
    assert acknowledged <= set(received)
