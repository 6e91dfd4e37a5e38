"""The thread that writes files."""

from __future__ import annotations

import threading
from functools import partial

import pytest

from consensus.storage import jobs


@pytest.fixture
def thread():
    thread = jobs.DiskThread("test")
    yield thread
    thread.stop().result(60)


def test_caller_continues_while_a_job_hangs(thread):
    resume = threading.Event()
    hanging, failing = thread.run(partial(resume.wait, 60)), thread.run(lambda: 1 / 0)
    assert not hanging.done() and not failing.done()
    resume.set()
    assert isinstance(failing.exception(60), ZeroDivisionError)
    assert hanging.result(0) is None


@pytest.mark.parametrize("wait_s", [0, 0.00002, 60])
def test_each_job_reports_its_outcome_whenever_the_wait_ends(thread, monkeypatch, wait_s):
    monkeypatch.setattr(jobs, "FAST_JOB_S", wait_s)
    futures = [thread.run(partial(divmod, 1, number % 2)) for number in range(100)]
    assert [future.exception(60) is None for future in futures] == [False, True] * 50


def test_busy_caller_does_not_wait_for_a_fast_job(thread, monkeypatch):
    monkeypatch.setattr(jobs, "FAST_JOB_S", 60)
    resume = threading.Event()
    future = thread.run(partial(resume.wait, 10), is_busy=True)
    assert not future.done()
    resume.set()
    assert future.result(60) is None
