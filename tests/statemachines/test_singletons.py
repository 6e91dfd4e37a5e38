"""Which runs of a periodic task count, and how long its processes pause."""

import asyncio
import contextlib
import threading

import pytest

from consensus import InvalidCommand, ReadFailed
from statemachines import Locks, singleton
from statemachines.recipes import singletons
from statemachines.recipes.leases import until
from tests.statemachines.driver import Driver
from tests.statemachines.workers import DAY_S, PATIENCE_S, PRIVATE, outlast
from tests.statemachines.workers import group as group
from tests.statemachines.workers import pauses as pauses
from tests.statemachines.workers import shared_group as shared_group
from tests.waiting import wait_until, wait_until_sync


@pytest.fixture
def name(request):
    return request.node.name


@pytest.fixture
def task(group, name):
    def create(function, interval_s=DAY_S, ttl_s=3600):
        return singleton(group.proxy(Locks), name, function, interval_s=interval_s, ttl_s=ttl_s)

    return create


def is_recorded(group, name):
    return f'name="{name}"' in group.replicas["a"].metrics()


LOOKS = {
    "nothing": lambda lease: lease.token,
    "lost": lambda lease: lease.lost,
    "check": lambda lease: lease.check(),
    "wait_lost": lambda lease: lease.wait_lost(),
}


@pytest.mark.slow_variants
@pytest.mark.parametrize("look", LOOKS)
def test_a_stopping_task_keeps_its_lock_and_counts_unless_it_has_looked(group, task, name, look):
    started, others = threading.Event(), []

    def dump(lease):
        assert not lease.lost
        started.set()
        running._stopping.wait(PATIENCE_S)
        outlast(group, lease, 0.3)
        others.append(group.proxy(Locks).acquire(name, "another host", 1000)["held"])
        LOOKS[look](lease)

    with (running := task(dump, ttl_s=0.3)):
        assert started.wait(PATIENCE_S)
    assert others == [False]
    assert is_recorded(group, name) == (look == "nothing")


async def test_a_run_that_suppresses_its_cancellation_does_not_count(group, task, name):
    started = asyncio.Event()

    async def dump(lease):
        started.set()
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.Event().wait()

    async with task(dump):
        await started.wait()
    assert not is_recorded(group, name)


@pytest.mark.parametrize("is_async", [False, True])
async def test_a_lock_that_expires_during_a_run_is_logged(
    group, task, name, pauses, caplog, is_async
):
    def blocking(lease):
        if len(pauses) < 2:
            group.clock.advance(1)

    async def coroutine(lease):
        blocking(lease)
        if not pauses:
            await asyncio.Event().wait()

    async with task(coroutine if is_async else blocking, ttl_s=0.3):
        await wait_until(lambda: is_recorded(group, name), PATIENCE_S)
    assert pauses == [1, 2]
    assert caplog.text.count("a singleton has lost its lock during a run") == 2


@pytest.mark.parametrize(("interval_s", "most_s"), [(None, 60), (5, 5), (DAY_S, 3600)])
def test_pauses_and_lines_are_limited(task, pauses, monkeypatch, caplog, interval_s, most_s):
    monkeypatch.setattr("tests.statemachines.workers.SPEED", 1e9)

    def charge(lease):
        raise InvalidCommand(PRIVATE)

    with task(charge, interval_s):
        wait_until_sync(lambda: len(pauses) >= 14, PATIENCE_S)
    assert pauses[:14] == [min(2**n, most_s) for n in range(14)]
    assert caplog.text.count("in charge") == 11 and PRIVATE not in caplog.text


def test_an_unavailable_group_is_only_a_warning(group, task, name, pauses, caplog):
    def read(lease):
        if not pauses:
            raise ReadFailed(PRIVATE)

    with task(read):
        wait_until_sync(lambda: is_recorded(group, name), PATIENCE_S)
    assert "a singleton was interrupted" in caplog.text and "ReadFailed" in caplog.text
    assert "Traceback" not in caplog.text and PRIVATE not in caplog.text


def test_pauses_restart_when_another_process_has_recorded_a_run(group, task, name, pauses):
    locks = group.proxy(Locks)

    def fail(lease):
        if len(pauses) == 2:
            locks.acquire(name, "other", 60_000, wait_ms=60_000)
        raise KeyError

    with task(fail, interval_s=0.01) as running:
        wait_until_sync(lambda: (locks.holder(name) or {}).get("owner") == "other", PATIENCE_S)
        assert running._failures == 3
        token = locks.holder(name)["token"]
        locks.finish_run(name, token, "other")
        locks.release(name, token)
        wait_until_sync(lambda: len(pauses) > 3, PATIENCE_S)
    assert running._failures <= len(pauses) - 3


@pytest.mark.slow_variants
@pytest.mark.parametrize("count", [3, 30])
async def test_each_candidate_outside_a_full_queue_costs_the_same(
    group, task, name, monkeypatch, caplog, count
):
    """Each one logs one line in all, and sends at most three commands a minute."""
    monkeypatch.setattr("statemachines.holders.WAITERS_MAX", 0)
    locks, waits, runs = group.proxy(Locks), [], []
    minutes = [asyncio.Event() for _ in range(3)]

    class Stopping(singletons.Flag):
        async def wait_async(self, timeout_s=None):
            if timeout_s is None:
                return await super().wait_async()
            waits.append(timeout_s)
            await until(super().wait_async(), minutes[min((len(waits) - 1) // count, 2)].wait())
            return self.is_set()

    async def run(lease):
        runs.append(lease)

    token = locks.acquire(name, "holder", 3_600_000)["token"]
    before = group.replicas["a"].status().applied_index
    async with contextlib.AsyncExitStack() as stack:
        for _ in range(count):
            (candidate := task(run))._stopping = Stopping()
            await stack.enter_async_context(candidate)
        await wait_until(lambda: len(waits) == count, PATIENCE_S)
        minutes[0].set()
        await wait_until(lambda: len(waits) == 2 * count, PATIENCE_S)
        assert waits == [60] * 2 * count
        assert group.replicas["a"].status().applied_index - before <= 2 * 3 * count
        assert len([line for line in caplog.messages if "singleton" in line]) == count
        locks.release(name, token)
        minutes[1].set()
        await wait_until(lambda: len(runs) == 1, PATIENCE_S)


def finish_runs(driver, names, ttl_ms):
    for name in map(str, names):
        token = driver.do("acquire", name=name, owner="a", ttl_ms=ttl_ms)["token"]
        driver.do("finish_run", name=name, token=token, owner="a")
        driver.clock_ms += 1000
    driver.do("cancel", name="other", owner="a")  # a command ends the expired locks


def gauges(driver):
    return {name: age_s for _, name, age_s in driver.machine._raftyard_gauges(driver.clock_ms)}


def test_the_gauges_show_the_hundred_oldest_runs_of_held_locks():
    driver = Driver(Locks)
    finish_runs(driver, range(101), ttl_ms=1_000_000)
    assert [*gauges(driver).values()] == [*range(101, 1, -1)]


@pytest.mark.parametrize("retired_first", [0, 75, 150])
def test_retired_singletons_do_not_displace_a_live_one(retired_first):
    driver = Driver(Locks)
    finish_runs(driver, range(retired_first), ttl_ms=10)
    finish_runs(driver, ["live"], ttl_ms=1_000_000)
    finish_runs(driver, range(retired_first, 150), ttl_ms=10)
    assert [*gauges(driver)] == ["live", *map(str, range(149, 50, -1))]


def test_a_singleton_leaves_the_gauges_after_thirty_days_unless_its_lock_is_held():
    driver = Driver(Locks)
    finish_runs(driver, ["monthly", "retired"], ttl_ms=10)
    driver.clock_ms += 30 * 86_400_000 - 1000
    token = driver.do("acquire", name="monthly", owner="a", ttl_ms=10)["token"]
    assert [*gauges(driver)] == ["monthly", "retired"]
    driver.clock_ms += 1
    assert [*gauges(driver)] == ["monthly"]
    driver.do("release", name="monthly", token=token)
    token = driver.do("acquire", name="retired", owner="a", ttl_ms=10)["token"]
    due = driver.do("next_run", name="retired", token=token, owner="a", interval_ms=31 * 86_400_000)
    assert due == {"wait_ms": 86_400_000 - 1}  # the state still has its last run
