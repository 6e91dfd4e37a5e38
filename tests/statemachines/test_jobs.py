"""Delays, failed jobs, explicit acknowledgement and periodic tasks."""

import asyncio
import queue
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from statemachines import Locks, Queue, consume, singleton
from statemachines.recipes import singletons
from tests.statemachines.driver import Driver, refused
from tests.waiting import wait_until_sync

PATIENCE_S = 60


@pytest.fixture
def group(replica_group):
    return replica_group(Queue, Locks, size=1)


@pytest.fixture
def jobs(group):
    return group.proxy(Queue)


def test_a_page_of_delayed_items_does_not_scan_the_queue(monkeypatch):
    driver = Driver(Queue)
    for number in range(250):
        driver.do("push", item=number, delay_ms=1000 - number)
    driver.do("discard_item", id=202)
    driver.restart()
    driver.clock_ms += 760
    driver.do("push", item="free")
    monkeypatch.delattr("statemachines.queue._state")  # a scan calls it for each item
    listed = driver.ask("list_items", state="delayed", after=200)
    assert [each["id"] for each in listed] == [201, *range(203, 241)]


def test_a_delayed_item_takes_its_place_when_the_delay_ends():
    driver = Driver(Queue)
    driver.do("push", item="late", delay_ms=100)
    driver.do("push", item="b"), driver.do("push", item="c")
    driver.restart()
    assert driver.ask("size") == {"free": 2, "claimed": 0, "delayed": 1, "bytes": 12}
    driver.clock_ms += 99
    assert driver.do("pop")["item"] == "b"
    driver.clock_ms += 1
    assert driver.do("pop")["item"] == "late"
    assert driver.ask("size") == {"free": 1, "claimed": 0, "bytes": 3}


def test_an_item_whose_workers_die_fails_after_its_last_delivery():
    driver = Driver(Queue)
    driver.do("push", item="poison")
    for deliveries in 1, 2:
        claim = driver.do("claim", worker="w", visibility_ms=10, deliveries_max=2)
        assert claim["deliveries"] == deliveries
        driver.do("extend", id=1, receipt=claim["receipt"], visibility_ms=10)
        driver.restart()
        driver.clock_ms += 10
    assert driver.do("claim", worker="w", visibility_ms=10) is None
    driver.restart()
    assert driver.ask("failed_items") == [{"id": 1, "item": "poison", "deliveries": 2}]
    assert driver.ask("failed_items", after=1) == []
    driver.do("retry_failed", id=1)
    assert refused(driver.do("discard_failed", id=1))
    claim = driver.do("claim", worker="w", visibility_ms=10)
    driver.do("fail_item", id=1, receipt=claim["receipt"])
    driver.do("discard_failed", id=1)
    assert (claim["deliveries"], driver.ask("size")) == (1, {"free": 0, "claimed": 0, "bytes": 0})


def test_a_job_is_released_with_a_delay_until_it_fails(group, jobs):
    jobs.push("x")
    for expected in [1], [], [2], []:
        deliveries = []
        for job in consume(jobs, idle_s=0, deliveries_max=2):
            deliveries.append(job.deliveries)
            job.release(delay_s=60)
        assert deliveries == expected
        group.advance(30)
    assert [each["item"] for each in jobs.failed_items()] == ["x"]


async def test_a_coroutine_releases_a_job_with_a_delay(group, jobs):
    await asyncio.to_thread(jobs.push, "x")
    for expected in [1], [], [2]:
        deliveries = []
        async for job in consume(jobs, idle_s=0):
            deliveries.append(job.deliveries)
            with pytest.raises(ValueError, match="delay_s"):
                await job.release_async(delay_s=-1)
            await job.release_async(delay_s=60)
        assert deliveries == expected
        await asyncio.to_thread(group.advance, 30)


def test_a_released_job_is_lost_before_the_group_knows(jobs):
    jobs.push("x")
    for job in consume(jobs, idle_s=0):
        lost, call = [], job._call
        job._call = lambda *args, job=job, lost=lost, call=call: (
            lost.append(job.lost) or call(*args)
        )
        job.release()
        break
    assert lost == [True]


def test_jobs_in_a_pool_stay_claimed_until_they_are_finished(jobs):
    for item in "done", "failed", "retried":
        jobs.push(item)
    consumer, gate, received = consume(jobs, auto_ack=False, unacked_max=2), queue.Queue(), []

    def work(job):
        with job:
            gate.get(timeout=PATIENCE_S)
            if job.item == "failed":
                job.fail()
            elif (job.item, job.deliveries) == ("retried", 1):
                raise KeyError

    def dispatch():
        for job in consumer:
            received.append(job.item)
            pool.submit(work, job)

    with ThreadPoolExecutor(5) as pool:
        pool.submit(dispatch)
        try:
            wait_until_sync(lambda: len(received) == 2, PATIENCE_S)
            assert (jobs.size()["claimed"], jobs.size()["free"]) == (2, 1)
            for _ in range(4):
                gate.put(None)
            rest = {"free": 0, "claimed": 0, "failed": 1, "bytes": 8}
            wait_until_sync(lambda: jobs.size() == rest, PATIENCE_S)
        finally:
            consumer.close()
    assert received == ["done", "failed", "retried", "retried"]


def test_finishing_a_job_that_its_loop_has_removed_is_reported(jobs, caplog):
    jobs.push("x")
    (job,) = consume(jobs, idle_s=0)
    job.release()
    assert "auto_ack=False" in caplog.text


@pytest.mark.slow
def test_a_singleton_remembers_its_last_run(group, monkeypatch):
    locks, runs, waits = group.proxy(Locks), queue.SimpleQueue(), queue.SimpleQueue()
    call = singletons.Request.call_as_holder

    async def record(request, method, *args):
        waits.put(result := await call(request, method, *args))
        return result

    monkeypatch.setattr(singletons.Request, "call_as_holder", record)
    for wait_s in 0, 1800, 0:
        with singleton(locks, "a", runs.put, interval_s=3600):
            assert waits.get(timeout=PATIENCE_S)["wait_ms"] / 1000 == pytest.approx(wait_s, abs=120)
            if not wait_s:
                assert runs.get(timeout=PATIENCE_S) and waits.get(timeout=PATIENCE_S) is None
        assert runs.empty()
        group.restart()
        group.advance(1800)


@pytest.mark.parametrize("is_async", [False, True])
async def test_a_singleton_survives_sys_exit(group, caplog, monkeypatch, is_async):
    monkeypatch.setattr("statemachines.recipes.failures.FIRST_PAUSE_S", 0.01)
    calls = queue.SimpleQueue()

    def task(lease):
        calls.put(lease.token)
        sys.exit(1)

    async def coroutine(lease):
        task(lease)

    async with singleton(group.proxy(Locks), "a", coroutine if is_async else task):
        assert [await asyncio.to_thread(calls.get, timeout=PATIENCE_S) for _ in "12"] == [1, 2]
    assert "a singleton failed" in caplog.text
