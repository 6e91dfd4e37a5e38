"""Each form of background work meets each failure of the user's function.

``finish`` checks that every item was done once, and that the status or the metrics say so.
"""

import copy
import itertools
import threading

import pytest

from statemachines.recipes import leases
from tests.statemachines.workers import ITEMS, PATIENCE_S, PRIVATE, Events, Jobs, Tasks, outlast
from tests.statemachines.workers import group as group
from tests.statemachines.workers import pauses as pauses
from tests.statemachines.workers import shared_group as shared_group
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow_variants

ROWS = [*itertools.product([Jobs, Events, Tasks], ["blocking", "async"], [1, 2])]


@pytest.fixture(params=ROWS, ids=lambda row: f"{row[0].__name__}-{row[1]}-{row[2]}")
def workers(request, group, pauses, caplog):
    kind, style, size = request.param
    workers = kind(group, style == "async", size)
    workers.submit()
    yield workers
    workers.close()
    for record in caplog.get_records("call"):
        assert PRIVATE not in caplog.handler.format(record) + repr(vars(record))


def fail_while(workers, is_failing):
    def send_mail(item, lease):
        if is_failing(item):
            raise ConnectionError(PRIVATE)

    workers.behave = send_mail


def lines(caplog, workers, event):
    return [line for line in caplog.messages if line.startswith(f"{event} {workers.subject}")]


def assert_pauses_double(workers):
    times_s = workers.attempts["a"]
    # Each singleton pauses on its own, and another one may run the task immediately.
    processes = workers.size if isinstance(workers, Tasks) else 1
    for retries, time_s in enumerate(times_s):
        assert time_s - times_s[0] >= (2 ** (retries // processes) - 1) * 0.7


async def test_the_function_raises_once(workers, caplog):
    fail_while(workers, lambda item: item == "a" and len(workers.attempts["a"]) == 1)
    async with workers.running():
        await workers.finish()
    assert_pauses_double(workers)
    assert len(lines(caplog, workers, workers.failure)) == 1
    assert "in send_mail" in caplog.text and "MessageWithheld: ConnectionError" in caplog.text


class TimeLimit(BaseException):
    pass


@pytest.mark.parametrize("kind", [SystemExit, KeyboardInterrupt, TimeLimit, GeneratorExit])
async def test_any_exception_outside_the_main_thread_is_a_failure(group, pauses, caplog, kind):
    def stop_once(item, lease):
        if item == "a" and len(workers.attempts["a"]) == 1:
            raise kind(PRIVATE)

    for form in Jobs, Events, Tasks:
        workers = form(group, False, 1)
        workers.submit()
        workers.behave = stop_once
        async with workers.running():
            await workers.finish()
        workers.close()
        assert_pauses_double(workers)
        assert len(lines(caplog, workers, workers.failure)) == 1
    assert f"the function raised {kind.__name__}" in caplog.text and PRIVATE not in caplog.text


async def test_the_function_always_raises_for_one_item(workers, caplog):
    bad = {"a"}
    fail_while(workers, bad.__contains__)
    async with workers.running():
        await workers.until(lambda: len(lines(caplog, workers, workers.failure)) >= 4)
        await workers.until(lambda: workers.unfinished() == (3 if workers.keeps_order else 1))
        assert sorted(workers.done) == ([] if workers.keeps_order else ["b", "c"])
        bad.clear()
        await workers.finish()
    assert_pauses_double(workers)


async def test_the_function_raises_for_all_items_for_30_seconds(workers, caplog):
    ends_s = []

    def is_down(item):
        ends_s.append(workers.now_s() + 30)
        return workers.now_s() < ends_s[0] or len(workers.attempts[item]) == 1

    fail_while(workers, is_down)
    async with workers.running():
        await workers.finish()
    assert_pauses_double(workers)
    processes = workers.size if isinstance(workers, Tasks) else 1
    assert all(len(workers.attempts[item]) <= 8 * processes for item in ITEMS)
    assert lines(caplog, workers, workers.failure)


async def test_the_function_hangs(workers, caplog, monkeypatch):
    monkeypatch.setattr(leases, "UNFINISHED_S", 0.02)
    answered, warning = threading.Event(), "work has not finished after ten minutes"
    workers.behave = lambda item, lease: item == "a" and answered.wait(PATIENCE_S)
    others_wait = workers.keeps_order or (type(workers), workers.size) == (Jobs, 1)
    async with workers.running():
        await workers.until(lambda: lines(caplog, workers, warning))
        await workers.until(lambda: workers.unfinished() == (3 if others_wait else 1))
        answered.set()
        await workers.finish()
    assert len(lines(caplog, workers, warning)) == len(workers.attempts["a"]) == 1


async def test_the_function_outlasts_the_ttl(workers, group, caplog):
    def slow(item, lease):
        if item == "a":
            if (type(workers), workers.size) == (Jobs, 2):  # only this lease is to meet the steps
                wait_until_sync(lambda: workers.unfinished() == 1, PATIENCE_S)
            outlast(group, lease, workers.ttl_s)

    workers.ttl_s, workers.behave = 0.3, slow
    async with workers.running():
        await workers.finish()
    assert len(workers.attempts["a"]) == 1
    assert workers.subject not in caplog.text


async def test_the_process_is_stopped_in_the_middle(workers, caplog):
    is_running = threading.Event()

    def interrupted(item, lease):
        is_running.set()
        return workers.be_stopped(lease)

    workers.behave = interrupted
    async with workers.running(is_interrupted=True):
        await workers.until(is_running.is_set)
    assert workers.unfinished() == 3
    successor = copy.copy(workers)
    successor.behave = lambda item, lease: None
    async with successor.running():
        await successor.finish()
    assert workers.subject not in caplog.text
