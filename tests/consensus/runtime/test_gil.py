"""An event loop that keeps the GIL still wakes up, and still receives its events."""

import asyncio
import os
import socket
import sys
from queue import SimpleQueue

import pytest

from consensus.runtime.loopthread import LoopThread
from consensus.runtime.portal import GATHERED_THREADS_MIN, Job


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


@pytest.mark.skipif(sys.platform != "linux", reason="other systems have no eventfd")
def test_a_closed_thread_keeps_no_descriptor(thread):
    descriptor = thread.loop._write_to_self.args[0]._as_parameter_
    assert "eventfd" in os.readlink(f"/proc/self/fd/{descriptor}")
    thread.close()
    assert not os.path.lexists(f"/proc/self/fd/{descriptor}")


def test_woken_threads_that_do_not_run_keep_no_job_from_starting(thread):
    jobs = [Job() for _ in range(GATHERED_THREADS_MIN)]
    for job in jobs:
        job.waiter = SimpleQueue()
    thread.call_soon(lambda: thread.finish(jobs))
    jobs[-1].waiter.get(timeout=30)
    assert thread.run(asyncio.sleep(0, "started")) == "started"
