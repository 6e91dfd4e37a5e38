"""An event loop that keeps the GIL still wakes up, and still receives its events."""

import asyncio
import socket
from queue import SimpleQueue

import pytest
import uvloop

from consensus.runtime.concurrency.loopthread import LoopThread
from consensus.runtime.concurrency.portal import GATHERED_THREADS_MIN, Job


@pytest.fixture
def thread():
    created = LoopThread("test")
    yield created
    created.close()


def test_each_call_wakes_an_idle_loop(thread):
    assert [thread.run(asyncio.sleep(0, number)) for number in range(500)] == [*range(500)]


def test_a_loop_that_always_has_callbacks_receives_data(thread):
    async def spin_until_received(receiver, sender):
        received = asyncio.Event()
        thread.loop.add_reader(receiver, received.set)
        sender.send(b"x")
        while not received.is_set():  # noqa: ASYNC110
            await asyncio.sleep(0)
        return thread.loop.remove_reader(receiver)

    receiver, sender = socket.socketpair()
    with receiver, sender:
        assert thread.run(spin_until_received(receiver, sender))
    assert thread.turns.keeps_gil


def test_a_loop_of_the_programs_choice_is_used_and_keeps_its_turn(monkeypatch):
    monkeypatch.setattr(asyncio, "new_event_loop", uvloop.new_event_loop)
    thread = LoopThread("test")
    try:
        assert isinstance(thread.loop, uvloop.Loop)
        assert thread.run(asyncio.sleep(0, "awake")) == "awake"
        assert thread.turns.borrow(1, lambda: "borrowed") is None
    finally:
        thread.close()


def test_woken_threads_that_do_not_run_keep_no_job_from_starting(thread):
    jobs = [Job() for _ in range(GATHERED_THREADS_MIN)]
    for job in jobs:
        job.waiter = SimpleQueue()
    thread.call_soon(lambda: thread.finish(jobs))
    jobs[-1].waiter.get(timeout=30)
    assert thread.run(asyncio.sleep(0, "started")) == "started"
