"""Locks, semaphores, consumers and singletons, on a replica and through a client."""

import asyncio
import queue
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from consensus import Refused, Replica, Stopped, SyncClient, proxy
from consensus.launcher.ports import free_addresses
from statemachines import LeaseLost, Locks, Queue, Semaphores, consume, hold, singleton
from tests.waiting import wait_until_sync

PATIENCE_S = 60


@pytest.fixture(params=["replica", "client"])
def group(request, tmp_path):
    peer, address = free_addresses(2)
    replica = Replica(peer, directory=tmp_path, client_address=address)
    machines = {"locks": Locks, "semaphores": Semaphores, "jobs": Queue}
    proxies = {name: replica.replicate(machine()) for name, machine in machines.items()}
    with replica, SyncClient(address) as client:
        if request.param == "client":
            proxies = {name: proxy(client, each, timeout_s=30) for name, each in machines.items()}
        yield SimpleNamespace(replica=replica, client=client, **proxies)


@pytest.mark.slow_variants
def test_holders_take_turns_with_growing_tokens(group):
    steps = []

    def work(_):
        with hold(group.locks, "a") as lock:
            steps.append(lock.token)
            steps.append(group.locks.holder("a")["token"])
        assert lock.lost

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(work, range(8)))
    assert steps == sorted([*range(1, 9)] * 2)


@pytest.mark.slow_variants
async def test_a_semaphore_admits_as_many_as_it_has_permits(group):
    group.semaphores.configure("a", 2)
    inside, pairs = [], asyncio.Barrier(2)

    async def work():
        async with hold(group.semaphores, "a") as permit:
            inside.append(permit)
            await pairs.wait()
            assert len(inside) <= 2
            inside.remove(permit)

    await asyncio.gather(*(work() for _ in range(6)))
    assert group.semaphores.status("a")["available"] == 2


@pytest.mark.slow_variants
async def test_many_tasks_of_one_process_take_one_place_and_keep_their_order(group):
    order = []

    async def work(number):
        async with hold(group.locks, "a"):
            order.append(number)
            assert len((await group.locks.holder.aio("a"))["waiters"]) <= 1

    await asyncio.gather(*map(work, range(20)))
    assert order == [*range(20)]


@pytest.mark.slow_variants
async def test_a_waiting_request_delays_neither_a_smaller_one_nor_a_timeout(group):
    group.semaphores.configure("a", 2)
    async with hold(group.semaphores, "a"):
        waiting = asyncio.create_task(hold(group.semaphores, "a", permits=2).__aenter__())
        for timeout_s in (0, 0.02):
            with pytest.raises(TimeoutError):
                await hold(group.semaphores, "a", permits=2, timeout_s=timeout_s).__aenter__()
        async with hold(group.semaphores, "a", timeout_s=0):
            assert not waiting.done()
    assert (await waiting).token


@pytest.mark.slow_variants
async def test_waiters_that_give_up_leave_the_queue(group):
    async with hold(group.locks, "a"):
        for timeout_s in (0, 0.02):
            with pytest.raises(TimeoutError, match="lock 'a'"):
                await hold(group.locks, "a", timeout_s=timeout_s).__aenter__()
        waiting = asyncio.create_task(hold(group.locks, "a").__aenter__())
        holders = group.locks.holder.watch("a")
        await anext(each async for each in holders if each["waiters"])
        waiting.cancel()
        await anext(each async for each in holders if not each["waiters"])
    assert group.locks.holder("a") is None


@pytest.mark.slow
def test_grants_are_renewed_until_the_group_is_unreachable(group):
    group.jobs.push("x")
    for job in consume(group.jobs, ttl_s=3):
        with pytest.raises(LeaseLost), hold(group.locks, "a", ttl_s=3) as lock:
            assert not lock.wait_lost(3.5)
            assert group.locks.holder("a")["token"] == lock.token
            job.ack()
            group.replica.stop()
            assert lock.wait_lost(PATIENCE_S)
            group.client.close()
        break


def test_a_paused_process_knows_at_once_that_it_has_lost_the_lock(group, monkeypatch):
    with pytest.raises(LeaseLost, match="no longer held"), hold(group.locks, "a") as lock:
        monkeypatch.setattr("statemachines.recipes.leases._now_s", time.time)
        lock.check()


def test_a_lock_that_was_taken_away_is_reported(group):
    with pytest.raises(LeaseLost), hold(group.locks, "a") as lock:
        group.locks.release("a", lock.token)


def test_waiting_consumers_cause_no_commands(group):
    group.replica.wait_ready()
    before = group.replica.status().applied_index
    assert list(consume(group.jobs, idle_s=0.1)) == []
    assert group.replica.status().applied_index == before


@pytest.mark.slow_variants
def test_consumers_share_the_jobs_until_they_are_closed(group):
    consumer = consume(group.jobs)
    with ThreadPoolExecutor(3) as pool:
        workers = [pool.submit(lambda: [job.item for job in consumer]) for _ in range(3)]
        for item in range(10):
            group.jobs.push(item)
        assert any(not size["bytes"] for size in group.jobs.size.watch())
        consumer.close()
    assert sorted(item for worker in workers for item in worker.result()) == [*range(10)]


def test_an_unfinished_job_returns_at_once(group):
    async def fail():
        async for job in consume(group.jobs, ttl_s=3600):
            raise KeyError(job.deliveries)

    group.jobs.push("x")
    with pytest.raises(KeyError, match="1"):
        asyncio.run(fail())
    with pytest.raises(KeyError, match="2"):
        for job in consume(group.jobs, ttl_s=3600):
            raise KeyError(job.deliveries)
    for job in consume(group.jobs, idle_s=0):
        job.ack()
        break
    assert (job.deliveries, group.jobs.size()["bytes"]) == (3, 0)


def test_a_consumer_ends_with_its_replica_or_client(group):
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(list, consume(group.jobs))
        group.jobs.tick()
        group.client.close(), group.replica.stop()
        assert isinstance(waiting.exception(PATIENCE_S), Stopped)


def test_a_singleton_moves_on_when_its_function_fails(group, caplog):
    calls, failures = queue.SimpleQueue(), queue.SimpleQueue()

    def first(lease):
        calls.put("first")
        raise failures.get(timeout=PATIENCE_S)

    with singleton(group.locks, "a", first):
        assert calls.get(timeout=PATIENCE_S) == "first"
        with singleton(group.locks, "a", lambda _: calls.put("second"), interval_s=0.001):
            assert any(holder["waiters"] for holder in group.locks.holder.watch("a"))
            assert calls.empty()
            failures.put(KeyError()), failures.put(KeyError())
            assert [calls.get(timeout=PATIENCE_S) for _ in range(3)] == ["second"] * 3
    assert group.locks.holder("a") is None and "a singleton failed" in caplog.text


async def test_the_end_of_the_block_cancels_a_coroutine(group):
    started = asyncio.Event()

    async def lead(lease):
        started.set()
        await asyncio.Event().wait()

    async with singleton(group.locks, "a", lead), singleton(group.locks, "a", lead):
        await started.wait()
    assert group.locks.holder("a") is None


def test_a_coroutine_that_a_singleton_cannot_run_is_reported(group, caplog):
    with singleton(group.locks, "a", lambda lease: lease.wait_lost_async()):
        wait_until_sync(lambda: "returned a coroutine" in caplog.text, PATIENCE_S)


@pytest.mark.slow_variants
def test_mistakes_are_named(group):
    with pytest.raises(TypeError, match="Locks or Semaphores, not of Queue"):
        hold(group.jobs, "a")
    with pytest.raises(ValueError, match="ttl_s"):
        hold(group.locks, "a", ttl_s=0)
    with pytest.raises(TypeError, match="one argument"):
        singleton(group.locks, "a", lambda: None)
    with pytest.raises(Refused, match="configure it first"), hold(group.semaphores, "a"):
        pass
    shared = hold(group.locks, "a")
    with shared, pytest.raises(RuntimeError, match="in use"), shared:
        pass
