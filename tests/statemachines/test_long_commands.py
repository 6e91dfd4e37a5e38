"""Grants while a long command of another machine delays their renewal."""

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from consensus import command
from statemachines import Locks
from statemachines.recipes.leases import Lease
from statemachines.sqlite import Database
from tests.waiting import wait_until_sync

PATIENCE_S = 60
TTL_S = 10


@pytest.mark.parametrize("through", ["leader", "follower"])
def test_a_grant_does_not_expire_while_its_renewal_waits_to_be_applied(replica_group, through):
    running, finish = threading.Semaphore(0), threading.Event()

    class Slow(Database):
        @command
        def work(self) -> None:
            running.release()
            finish.wait(PATIENCE_S)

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
