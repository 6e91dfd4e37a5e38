"""Which queries an overloaded member skips."""

import asyncio
import threading
import time

import pytest

from consensus.errors import ReadFailed
from consensus.machines.queries.shedding import Shedding
from consensus.machines.queries.threads import QueryThreads
from tests.waiting import wait_until


def skips(shedding, method, *, left_s, timeout_s=5, now_s=101):
    ends_s = now_s + left_s
    return shedding.skips(method, ends_s - timeout_s, ends_s, now_s)


@pytest.fixture
def shedding():
    """A query of 0.5 s has waited for 4.9 s of its 5 s."""
    shedding = Shedding()
    shedding.note_unanswered("report", asked_s=95, ends_s=100, began_s=99.9, now_s=100.4)
    return shedding


def test_nothing_is_skipped_before_a_loss():
    assert not skips(Shedding(), "report", left_s=0.001)


def test_a_loss_affects_only_late_queries_of_its_method(shedding):
    assert skips(shedding, "report", left_s=0.6)
    assert not skips(shedding, "report", left_s=1.5)
    assert not skips(shedding, "transaction_execute", left_s=0.001)


def test_a_query_that_has_not_waited_runs_whatever_its_timeout(shedding):
    assert not skips(shedding, "report", left_s=0.19, timeout_s=0.2)


def test_skips_do_not_prolong_the_shedding(shedding):
    skipped = [skips(shedding, "report", left_s=0.6, now_s=each) for each in range(101, 130)]
    assert (skipped[0], skipped[-1]) == (True, False)
    assert shedding.until_s < 130


@pytest.mark.parametrize(
    ("began_s", "now_s"), [(95.5, 101), (96, 97)], ids=["slower than its timeout", "cancelled"]
)
def test_a_failure_that_the_queue_has_not_caused_is_no_loss(began_s, now_s):
    shedding = Shedding()
    shedding.note_unanswered("report", asked_s=95, ends_s=100, began_s=began_s, now_s=now_s)
    assert shedding.until_s < began_s


async def test_a_skipped_query_stays_pending_so_that_its_caller_does_not_retry():
    finish, ran = threading.Event(), []

    def answer(request):
        ran.append(request)
        return finish.wait(30)

    threads = QueryThreads(answer, 1, method_of=lambda request: request[0])
    try:
        lost, skipped, watch, other = map(threads.submit, ["a1", "a2", "a3", "b1"])
        await wait_until(lambda: bool(ran))
        for each in lost, skipped, other:
            each.asked_s, each.ends_s = time.monotonic() - 1000, time.monotonic()
        lost.cancel()
        finish.set()
        await asyncio.gather(watch, other)
        assert (ran, skipped.done()) == (["a1", "a3", "b1"], False)
    finally:
        threads.close()
    with pytest.raises(ReadFailed):
        await skipped
