"""Details of ``run``, of the log of failures, and of an operator's access to a queue."""

import asyncio
import contextlib
import dataclasses
import datetime
import http
import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from consensus import InvalidCommand
from statemachines import Queue, consume, move_subscription, subscribe, unsubscribe
from statemachines.recipes import failures, subscribers
from tests.statemachines.driver import Driver, refused
from tests.statemachines.workers import PATIENCE_S, Outbox
from tests.statemachines.workers import group as group
from tests.statemachines.workers import shared_group as shared_group
from tests.waiting import wait_until_sync


@pytest.fixture
def jobs(group):
    return group.proxy(Queue)


def fail(_):
    raise KeyError


def test_pauses_double_up_to_their_limit():
    assert [failures.pause_s(n, 60) for n in (1, 2, 6, 7, 10**9)] == [1, 2, 32, 60, 60]


def test_a_job_that_succeeds_takes_two_commands_and_leaves_no_warning_behind(group, jobs):
    jobs.push("x")
    before, seen = group.replicas["a"].status().applied_index, []
    consume(jobs, idle_s=0, ttl_s=3600).run(seen.append)
    assert group.replicas["a"].status().applied_index == before + 2
    assert seen[0]._unfinished.cancelled()


def test_a_block_inside_run_gets_one_pause_and_one_line(group, jobs, caplog):
    def work(job):
        with job:
            fail(job)

    number = jobs.push("x")["id"]
    for state in "delayed", "failed":
        consume(jobs, idle_s=0, deliveries_max=2).run(work)
        assert jobs.size()[state] == 1
        group.advance(1)
    assert [line for line in caplog.messages if "job" in line] == [
        f"a job has failed machine='Queue' id={number} deliveries=1",
        f"a job has failed for good machine='Queue' id={number} deliveries=2",
    ]


def test_a_block_in_a_loop_retries_immediately_without_flooding_the_log(jobs, caplog):
    jobs.push("x"), jobs.push("y")
    for job in consume(jobs, idle_s=0, deliveries_max=20):
        with contextlib.suppress(KeyError), job:
            fail(job)
    assert caplog.text.count("a job has failed machine") == 2 + failures.REPEATS_MAX
    assert caplog.text.count("a job has failed for good") == 2


def test_the_last_delivery_in_a_loop_is_logged(jobs, caplog):
    jobs.push("x")
    for job in consume(jobs, idle_s=0, deliveries_max=2):
        job.release()
    assert caplog.text.count("a job has failed for good") == 1


async def test_run_async_survives_a_cancellation_that_is_not_its_own(jobs, caplog):
    async def work(job):
        (future := asyncio.Future()).cancel()
        await future

    jobs.push("x")
    await consume(jobs, idle_s=0).run_async(lambda job: work(job))
    assert jobs.size()["delayed"] == 1 and "CancelledError" in caplog.text


def test_run_survives_a_cancellation_in_the_event_loop_of_its_function(jobs):
    async def work():
        asyncio.current_task().cancel()

    jobs.push("x")
    consume(jobs, idle_s=0).run(lambda _: asyncio.run(work()))
    assert jobs.size()["delayed"] == 1


@pytest.mark.parametrize("is_stopping", [False, True])
async def test_a_block_pauses_after_a_timeout_but_not_for_a_shutdown(jobs, caplog, is_stopping):
    async def work(job):
        async with asyncio.timeout(None if is_stopping else 0), job:
            if is_stopping:
                running.cancel()
            await asyncio.Event().wait()

    jobs.push("x")
    running = asyncio.create_task(consume(jobs, idle_s=0, deliveries_max=3).run_async(work))
    await asyncio.wait([running])
    wait_until_sync(lambda: not jobs.size()["claimed"], PATIENCE_S)
    assert jobs.size().get("free" if is_stopping else "delayed") == 1
    assert caplog.text.count("a job has failed") == (not is_stopping)


def test_an_outage_logs_every_job_but_a_limited_number_of_retries(group, jobs, caplog, monkeypatch):
    monkeypatch.setattr(failures, "ITEMS_MAX", 2)
    monkeypatch.setattr(failures, "REPEATS_MAX", 1)
    for number in range(5):
        jobs.push(number)
    for lines in 5, 3, 5:  # the first delivery, a retry, and the last delivery
        caplog.clear()
        consume(jobs, idle_s=0, deliveries_max=3).run(fail)
        assert caplog.text.count("a job has failed") == lines
        group.advance(2)


@pytest.mark.parametrize("clean_up", [id, fail])
async def test_a_function_cannot_suppress_the_cancellation_of_run_async(jobs, clean_up):
    async def work(job):
        with contextlib.suppress(asyncio.CancelledError):
            running.cancel()
            await asyncio.Event().wait()
        clean_up(job)

    jobs.push("x")
    await asyncio.wait([running := asyncio.create_task(consume(jobs).run_async(work))])
    assert running.cancelled()
    wait_until_sync(lambda: jobs.size()["free"] == 1, PATIENCE_S)


def test_a_function_that_would_do_nothing_finishes_no_job(jobs, caplog):
    jobs.push("x")
    mistakes = {"run_async": asyncio.sleep, "one argument": lambda: 0, "yield": lambda _: (yield)}
    for advice, function in mistakes.items():
        with pytest.raises(TypeError, match=advice):
            consume(jobs).run(function)
    with pytest.raises(TypeError, match="auto_ack"):
        consume(jobs, auto_ack=False).run(print)
    consume(jobs, idle_s=0).run(lambda job: job.ack_async())
    assert jobs.size()["delayed"] == 1 and "returned a coroutine" in caplog.text


def test_a_pausing_consumer_shows_its_failing_event_and_notices_a_move(group, monkeypatch):
    monkeypatch.setattr(subscribers, "pause_s", lambda *_: 3600)
    outbox, seen = group.proxy(Outbox), []
    for mail in 1, "bad", "good":
        outbox.send(mail=mail)

    def send(event):
        seen.append(event)
        mails.close() if event.value == "good" else fail(event)

    def is_shown():
        (state,) = group.replicas["a"].report().consumers
        return state.owner and state.next_position == seen[0].position

    mails = subscribe(outbox, str, name="mailer", ttl_s=0.3)
    with ThreadPoolExecutor(1) as pool, contextlib.closing(mails):
        running = pool.submit(mails.run, send)
        wait_until_sync(lambda: seen and is_shown(), PATIENCE_S)
        move_subscription(outbox, "mailer", after=seen[0].position)
        running.result(PATIENCE_S)
    assert [event.value for event in seen] == ["bad", "good"]
    unsubscribe(outbox, "mailer")


def test_another_process_gets_the_event_that_fails_in_this_one(group, monkeypatch, caplog):
    monkeypatch.setattr(subscribers, "pause_s", lambda *_: 0.01)
    (outbox := group.proxy(Outbox)).send(mail="x")
    broken, healthy = (subscribe(outbox, name="mailer") for _ in range(2))
    with ThreadPoolExecutor(2) as pool, contextlib.closing(broken), contextlib.closing(healthy):
        pool.submit(broken.run, fail)
        wait_until_sync(lambda: "an event has failed" in caplog.text, PATIENCE_S)
        pool.submit(healthy.run, lambda _: healthy.close()).result(PATIENCE_S)
    unsubscribe(outbox, "mailer")


@pytest.mark.parametrize("state", ["free", "claimed", "delayed", "failed"])
def test_items_are_listed_and_discarded_in_each_state(state):
    driver = Driver(Queue)
    for number in range(1, 103):
        driver.do("push", item=number, delay_ms=10 * (state == "delayed"))
        if state in ("claimed", "failed"):
            driver.do("claim", worker="w", visibility_ms=10)
        if state == "failed":
            driver.do("fail_item", id=number, receipt=number)
    assert [each["item"] for each in driver.ask("list_items", state=state)] == [*range(1, 101)]
    assert [driver.do("discard_item", id=101)["state"] for _ in "12"] == [state, None]
    assert [each["id"] for each in driver.ask("list_items", state=state, after=100)] == [102]
    assert [it for it in driver.machine._raftyard_gauges(0) if it[2]] == [("jobs", state, 101)]
    assert refused(driver.do("ack", id=101, receipt=101))
    driver.clock_ms += 10
    driver.do("tick")
    size = driver.ask("size")
    driver.restart()
    assert driver.ask("size") == size


@dataclasses.dataclass
class Mail:
    to: str


@pytest.mark.parametrize(
    ("item", "finding"),
    [
        (Mail("ann"), "item is of type Mail"),
        ([http.HTTPMethod.GET], "item[0] is of type HTTPMethod"),
        ({"on": [1, datetime.date.min]}, "item['on'][1] is of type date"),
        ((1, 2), "item is of type tuple"),
        ({1: 2}, "item has a key of type int"),
    ],
)
def test_the_value_that_is_not_json_is_named(jobs, item, finding):
    with pytest.raises(InvalidCommand, match=re.escape(f"must be JSON, but {finding}. Convert")):
        jobs.push(item)
