"""Grants while a long command of another machine delays their renewal."""

import asyncio
import contextlib
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from consensus import (
    MachineSet,
    MethodMachine,
    Node,
    OutcomeUnknown,
    Refused,
    command,
    context,
    proxy,
    with_options,
)
from consensus.calls.proxies import channel_of
from consensus.engines.local import LocalEngine
from consensus.node import scheduler
from statemachines import Locks, Queue, Semaphores, consume, hold, subscribe
from statemachines.recipes import leases
from statemachines.recipes.leases import Lease
from statemachines.sqlite import Database
from tests.waiting import wait_until, wait_until_sync

PATIENCE_S = 60
TTL_S = 10


def slow_machine():
    """Return a machine, a semaphore that its command releases, and the event that ends it."""
    running, finish = threading.Semaphore(0), threading.Event()

    class Slow(Database):
        @command
        def work(self) -> None:
            running.release()
            finish.wait(PATIENCE_S)

    return Slow, running, finish


class Bell(MethodMachine):
    @command
    def ring(self) -> None:
        context.emit("rung")

    @command
    def rest(self) -> None:
        pass


@pytest.mark.slow_variants
@pytest.mark.parametrize("through", ["leader", "follower"])
def test_a_grant_does_not_expire_while_its_renewal_waits_to_be_applied(replica_group, through):
    Slow, running, finish = slow_machine()
    group = replica_group(Locks, Slow, timeout_s=PATIENCE_S, election_timeout_ms=2000)
    leader = group.leader()
    member = leader if through == "leader" else min(set(group.names) - {leader})
    locks, status = group.proxy(Locks, member=member), group.replicas[leader].status
    token = locks.acquire("a", "holder", TTL_S * 1000)["token"]
    assert not locks.acquire("a", "waiter", TTL_S * 1000, wait_ms=10 * TTL_S * 1000)["held"]
    group.clock.advance(0.6 * TTL_S)

    with ThreadPoolExecutor() as pool:

        def commit(call, *arguments):
            before = status().engine.commit_index
            result = pool.submit(call, *arguments)
            wait_until_sync(lambda: status().engine.commit_index > before, PATIENCE_S)
            return result

        try:
            working = commit(group.proxy(Slow, member=leader).work)
            assert all(running.acquire(timeout=PATIENCE_S) for _ in group.names)
            renewal = commit(locks.renew, "a", token, "holder")
            group.clock.advance(0.6 * TTL_S)
            expiry = commit(group.proxy(Locks, member=leader).tick)  # the old deadline has passed
            assert not renewal.done()
        finally:
            finish.set()
        for each in working, renewal, expiry:
            each.result()

    for name in group.names:
        holder = group.proxy(Locks, member=name).holder("a")
        assert (holder["owner"], holder["token"], holder["waiters"]) == (
            "holder",
            token,
            ["waiter"],
        )
    group.advance(0.4 * TTL_S)
    assert locks.holder("a")["owner"] == "waiter"


@pytest.mark.slow
@pytest.mark.parametrize("through", ["leader", "follower", "client"])
def test_holders_keep_their_grants_through_a_long_command(replica_group, monkeypatch, through):
    ttl_s, skipped_s, now_s = 100, 0.0, leases._now_s
    monkeypatch.setattr(leases, "_now_s", lambda: now_s() + skipped_s)
    monkeypatch.setattr(leases, "VALID_SHARE", 0.601)  # a renewal every 0.1 s
    monkeypatch.setattr(leases, "HURRIED_S_MAX", 0.3)
    Slow, running, finish = slow_machine()
    machines = Locks, Semaphores, Queue, Bell
    group = replica_group(
        *machines, Slow, ports=True, timeout_s=PATIENCE_S, election_timeout_ms=2000
    )
    leader = group.leader()
    member = leader if through == "leader" else min(set(group.names) - {leader})
    locks, semaphores, jobs, bell = (
        proxy(group.client(), each, timeout_s=PATIENCE_S)
        if through == "client"
        else group.proxy(each, member=member)
        for each in machines
    )
    semaphores.configure("a", 1), jobs.push("job"), bell.ring()

    with contextlib.ExitStack() as stack:
        loops = consume(jobs, ttl_s=ttl_s), subscribe(bell, name="a", ttl_s=ttl_s)
        job, event = (next(stack.enter_context(contextlib.closing(iter(each)))) for each in loops)
        holds = [stack.enter_context(hold(each, "a", ttl_s=ttl_s)) for each in (locks, semaphores)]
        grants = [*holds, job, event.lease]
        working = stack.enter_context(ThreadPoolExecutor()).submit(group.proxy(Slow).work)
        stack.callback(finish.set)
        assert all(running.acquire(timeout=PATIENCE_S) for _ in group.names)
        for _ in range(5):
            group.clock.advance(0.3 * ttl_s)
            skipped_s += 0.3 * ttl_s
            wait_until_sync(lambda: min(each._left_s() for each in grants) > ttl_s / 2, PATIENCE_S)
        finish.set()
        working.result()
        assert locks.holder("a")["token"] == holds[0].token
        assert jobs.claim("other", 1000) is None
        assert not any(each.lost for each in grants)


def test_only_a_committed_command_is_reported_as_committed(replica_group):
    Slow, running, finish = slow_machine()
    group = replica_group(Slow, Bell, timeout_s=PATIENCE_S, election_timeout_ms=2000)
    leader = group.leader()
    bell = with_options(group.proxy(Bell, member=leader), timeout_s=0.05)

    def is_committed():
        with pytest.raises(OutcomeUnknown) as raised:
            bell.ring()
        return raised.value.committed

    with ThreadPoolExecutor() as pool:
        try:
            pool.submit(group.proxy(Slow, member=leader).work)
            assert all(running.acquire(timeout=PATIENCE_S) for _ in group.names)
            wait_until_sync(is_committed, PATIENCE_S)
            group.partition(leader)
            assert not is_committed()
        finally:
            finish.set()
    group.heal()


def committed_error():
    error = OutcomeUnknown()
    error.committed = True
    return error


async def test_a_renewal_that_is_committed_after_the_end_of_the_grant_does_not_count():
    async def renew(_):
        raise committed_error()

    lease = Lease("the lock", TTL_S)
    await lease._attempt(renew, None)
    assert lease._left_s() < 0


async def test_a_late_refusal_ends_a_grant_whose_other_renewals_are_committed(monkeypatch):
    monkeypatch.setattr(leases, "VALID_SHARE", 0.6)
    monkeypatch.setattr(leases, "HURRIED_S_MAX", 0.01)
    hurried = asyncio.Semaphore(0)

    async def renew(locks):
        if channel_of(locks, "renew")[1].timeout_s < 1:
            await asyncio.sleep(0.01)
            hurried.release()
            raise committed_error()
        for _ in range(3):
            await hurried.acquire()
        raise Refused("released")

    lease = Lease("the lock", 100 * PATIENCE_S)
    await lease._request(asyncio.sleep(0))
    assert await lease._keep(proxy(Node(Locks(), LocalEngine()), Locks), renew)
    assert await lease.wait_lost_async(PATIENCE_S)
    await asyncio.wait([lease._renewing])


@pytest.mark.parametrize("waits_for", ["job", "event"])
async def test_a_waiting_loop_does_not_block_a_member_that_applies_a_batch_in_parts(
    monkeypatch, waits_for
):
    async with Node(MachineSet(Queue=Queue(), Bell=Bell()), LocalEngine()) as node:
        jobs, bell, waits = proxy(node, Queue), proxy(node, Bell), []
        name = "wait_changed" if waits_for == "job" else "wait_emitted"
        wait = getattr(node.group, name)

        async def counted(*arguments):
            waits.append(arguments)
            assert len(waits) < 1000, "a loop never waits"
            return await wait(*arguments)

        monkeypatch.setattr(node.group, name, counted)
        monkeypatch.setattr(scheduler, "SLICE_S", 0)
        node.group.machine.part_entries = 1
        loop = aiter(consume(jobs) if waits_for == "job" else subscribe(bell, name="a"))
        waiting = asyncio.ensure_future(anext(loop))
        await wait_until(lambda: bool(waits), PATIENCE_S)
        await asyncio.gather(
            *(each for _ in range(20) for each in (jobs.tick.aio(), bell.rest.aio()))
        )
        assert len(waits) < 1000
        waiting.cancel()
        await asyncio.wait([waiting])


@pytest.mark.parametrize("blocking", [True, False])
def test_waiting_for_the_loss_needs_no_renewing_loop(blocking):
    lease = Lease("the lock", ttl_s=0.2)
    asyncio.run(lease._request(asyncio.sleep(0)))  # granted, and nothing renews it or sets a flag
    began_s = time.monotonic()
    if blocking:
        assert lease.wait_lost(PATIENCE_S)
    else:
        assert asyncio.run(lease.wait_lost_async(PATIENCE_S))
    assert time.monotonic() - began_s < PATIENCE_S / 2
