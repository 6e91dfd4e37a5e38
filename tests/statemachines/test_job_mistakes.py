"""Exceptions that are not an ``Exception``, and mistakes in a job's function."""

import asyncio
import collections.abc
import contextlib
import datetime
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from consensus import Client, proxy, with_options
from statemachines import Locks, Queue, consume, hold, singleton, subscribe, unsubscribe
from statemachines.recipes import singletons
from tests.statemachines.workers import PATIENCE_S, PRIVATE, Outbox
from tests.statemachines.workers import group as group
from tests.statemachines.workers import shared_group as shared_group
from tests.waiting import wait_until, wait_until_sync


class TimeLimit(BaseException):
    pass


@pytest.fixture
def jobs(group):
    (jobs := group.proxy(Queue)).push("x")
    return jobs


def run(recipe, kind, is_async, in_block=False):
    def work(job):
        with job if in_block else contextlib.nullcontext():
            raise kind(PRIVATE)

    async def work_async(job):
        async with job if in_block else contextlib.nullcontext():
            raise kind(PRIVATE)

    return asyncio.run(recipe.run_async(work_async)) if is_async else recipe.run(work)


@pytest.mark.parametrize("in_block", [False, True])
@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("kind", [SystemExit, KeyboardInterrupt, TimeLimit])
class TestBaseExceptions:
    def test_a_worker_in_a_thread_goes_on(self, jobs, caplog, kind, is_async, in_block):
        with ThreadPoolExecutor(1) as pool:
            pool.submit(run, consume(jobs, idle_s=0), kind, is_async, in_block).result()
        assert jobs.list_items("delayed")[0]["last_failure"]["cause"] == kind.__name__
        assert caplog.text.count("a job has failed") == 1 and PRIVATE not in caplog.text

    def test_a_worker_in_the_main_thread_stops(self, jobs, caplog, kind, is_async, in_block):
        assert threading.current_thread() is threading.main_thread()
        with pytest.raises(kind):
            run(consume(jobs, idle_s=0), kind, is_async, in_block)
        is_failure = kind is TimeLimit
        wait_until_sync(lambda: not jobs.size()["claimed"], PATIENCE_S)
        (job,) = jobs.list_items("delayed" if is_failure else "free")
        assert bool(job["last_failure"]) == caplog.text.count("a job has failed") == is_failure
        warning = f"sys.exit() ends a worker during its work machine='Queue' id={job['id']}"
        assert (warning in caplog.text) == (kind is SystemExit)


@pytest.mark.parametrize("is_async", [False, True])
def test_a_shutdown_by_a_signal_handler_logs_no_warning(jobs, caplog, is_async):
    before = signal.signal(signal.SIGINT, lambda *_: sys.exit())
    try:
        with pytest.raises(SystemExit):
            run(consume(jobs, idle_s=0), lambda _: signal.raise_signal(signal.SIGINT), is_async)
    finally:
        signal.signal(signal.SIGINT, before)
    assert "sys.exit()" not in caplog.text


@pytest.mark.parametrize("is_async", [False, True])
def test_an_event_consumer_in_the_main_thread_logs_why_it_stops(group, caplog, is_async):
    (outbox := group.proxy(Outbox)).send(mail=1)
    with pytest.raises(TimeLimit):
        run(subscribe(outbox, name="mailer", idle_s=0), TimeLimit, is_async)
    assert "an event has failed" in caplog.text
    unsubscribe(outbox, "mailer")


GEVENT_WORKER = """
from gevent import monkey; monkey.patch_all()
import gevent
from consensus import SyncClient, proxy
from statemachines import Queue, consume
import sys

def work(job):
    if job.item == "slow":
        with gevent.Timeout(0.01):
            gevent.sleep(60)
    gevent.spawn(worker.kill)
    gevent.sleep(60)

with SyncClient(sys.argv[1]) as client:
    worker = gevent.spawn(consume(proxy(client, Queue, timeout_s=60), ttl_s=600).run, work)
    worker.join()
"""


@pytest.mark.slow
@pytest.mark.new_interpreter
def test_a_greenlet_survives_a_timeout_and_can_be_killed(replica_group):
    group = replica_group(Queue, size=1, ports=True)
    (jobs := group.proxy(Queue)).push("slow"), jobs.push("killed")
    command = [sys.executable, "-c", GEVENT_WORKER, group.client_address("a")]
    subprocess.run(command, check=True, timeout=PATIENCE_S)
    assert jobs.list_items("delayed")[0]["last_failure"]["cause"] == "Timeout"
    assert [(it["item"], it["last_failure"]) for it in jobs.list_items("free")] == [
        ("killed", None)
    ]


class CompiledCoroutine(collections.abc.Coroutine):
    """Like Cython's coroutines, it is not an instance of Python's own type."""

    send = throw = __await__ = None

    def close(self):
        pass


def hold_twice(job, group):
    with hold(group.proxy(Locks), PRIVATE), hold(group.proxy(Locks), PRIVATE, timeout_s=0):
        pass


def lose_lock(group, checks):
    with hold(locks := group.proxy(Locks), PRIVATE, ttl_s=0.3) as lock:
        locks.release(PRIVATE, lock.token)
        lock.wait_lost(PATIENCE_S)
        if checks:
            lock.check()


MISTAKES = {
    "returned a coroutine": lambda job, group: CompiledCoroutine(),
    "returned a generator": lambda job, group: (each for each in job.item),
    "delay_s must be 0 to": lambda job, group: job.release(delay_s=PRIVATE),
    "ttl_s must be": lambda job, group: hold(group.proxy(Locks), "a", ttl_s=PRIVATE),
    "hold takes a proxy of Locks": lambda job, group: hold(group.proxy(Queue), "a"),
    "takes the result of Replica.replicate": lambda job, group: hold(Locks(), "a"),
    "use Semaphores": lambda job, group: hold(group.proxy(Locks), "a", permits=2),
    "was not free": hold_twice,
    "lost before the end": lambda job, group: lose_lock(group, checks=False),
    "the grant (token": lambda job, group: lose_lock(group, checks=True),
    "not one of ['delay_ms', 'item']": lambda job, group: group.proxy(Queue).push(**{PRIVATE: 1}),
    "is no longer held": lambda job, group: (job.release(delay_s=9), job.check()),
    "a value is of type date": lambda job, group: group.proxy(Queue).push(
        {PRIVATE: datetime.date.min}
    ),
    "'delay_ms' must be int": lambda job, group: group.proxy(Queue).push(1, delay_ms=PRIVATE),
    "must take at most 65536 bytes": lambda job, group: group.proxy(Queue).push(PRIVATE * 70_000),
    "missing a required argument": lambda job, group: group.proxy(Queue).push(),
    "has no command or query": lambda job, group: getattr(group.proxy(Queue), PRIVATE),
    "only a query can be watched": lambda job, group: group.proxy(Queue).pop.watch(),
    "cannot be replicated": lambda job, group: group.proxy(Outbox).send(mail={PRIVATE: sys}),
    "timeout_s must be a number": lambda job, group: with_options(
        group.proxy(Queue), timeout_s=PRIVATE
    ),
    "metadata must map": lambda job, group: with_options(group.proxy(Queue), metadata={PRIVATE: 1}),
}


@pytest.mark.parametrize("advice", MISTAKES)
def test_the_log_has_the_advice_for_a_mistake_but_no_data(group, jobs, caplog, advice):
    consume(jobs, idle_s=0).run(lambda job: MISTAKES[advice](job, group))
    assert any(advice in line for line in caplog.text.splitlines() if "MessageWithheld" in line)
    assert PRIVATE not in caplog.text and jobs.size()["delayed"] == 1


@pytest.mark.parametrize("method", ["ack", "release", "fail", "push"])
async def test_the_log_names_the_replacement_of_a_blocking_call(replica_group, caplog, method):
    async def work(job):
        jobs.push(PRIVATE) if method == "push" else getattr(job, method)()

    group = await asyncio.to_thread(replica_group, Queue, size=1, ports=True)
    async with Client([group.client_address("a")]) as client:
        await (jobs := proxy(client, Queue, timeout_s=PATIENCE_S)).push.aio("x")
        await consume(jobs, idle_s=0, ttl_s=3600).run_async(work)
    assert ("proxy.method.aio" if method == "push" else f"job.{method}_async()") in caplog.text


async def test_a_coroutine_that_returns_another_one_finishes_no_job(jobs, caplog):
    async def work(job):
        return asyncio.sleep(0)

    await consume(jobs, idle_s=0).run_async(work)
    assert jobs.size()["delayed"] == 1 and "await it" in caplog.text


def test_a_singleton_rejects_a_generator_function(group):
    with pytest.raises(TypeError, match="yield"):
        singleton(group.proxy(Locks), "a", lambda _: (yield))


@pytest.mark.parametrize("is_async", [False, True])
async def test_a_shutdown_that_waits_for_a_singleton_says_so(group, caplog, monkeypatch, is_async):
    monkeypatch.setattr(singletons, "SLOW_STOP_S", 0.01)
    warning = "a shutdown waits for a singleton's function machine='Locks' lock='export'"
    began = threading.Event()

    def export(lease):
        began.set()
        wait_until_sync(lambda: warning in caplog.messages, PATIENCE_S)

    running = singleton(group.proxy(Locks), "export", export)
    if is_async:
        async with running:
            await wait_until(began.is_set, PATIENCE_S)
    else:
        with running:
            began.wait(PATIENCE_S)
    assert caplog.messages.count(warning) == 1


@pytest.mark.parametrize("is_discarded", [False, True])
def test_the_log_tells_a_discarded_job_from_an_expired_one(group, jobs, caplog, is_discarded):
    def work(job):
        consumer.close()
        jobs.discard_item(job.id) if is_discarded else group.advance(3601)

    (consumer := consume(jobs, ttl_s=3600)).run(work)
    assert ("was discarded or released while it ran" in caplog.text) == is_discarded
    assert ("may be delivered again" in caplog.text) != is_discarded
