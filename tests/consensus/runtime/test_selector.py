"""An event loop that always has a ready callback still serves its sockets."""

import asyncio
import selectors
import socket

from consensus.runtime import selector
from consensus.runtime.loopthread import LoopThread


def test_only_a_poll_without_waiting_is_skipped(monkeypatch):
    monkeypatch.setattr(selector, "POLL_INTERVAL_S", 3600)
    reader, writer = socket.socketpair()
    with reader, writer, selector.BusyLoopSelector() as polled:
        polled.register(reader, selectors.EVENT_READ)
        assert polled.select(0) == []
        writer.send(b"x")
        assert polled.select(0) == []
        assert len(polled.select(60)) == len(polled.select()) == 1


def test_a_task_that_never_waits_does_not_starve_sockets():
    async def spin(reader, writer):
        reader.setblocking(False)
        received = asyncio.create_task(asyncio.get_running_loop().sock_recv(reader, 1))
        await asyncio.sleep(0)
        writer.send(b"x")
        async with asyncio.timeout(30):
            while not received.done():  # noqa: ASYNC110 - the loop must stay busy
                await asyncio.sleep(0)
        return received.result()

    thread = LoopThread("test")
    reader, writer = socket.socketpair()
    with reader, writer:
        try:
            assert thread.run(spin(reader, writer)) == b"x"
        finally:
            thread.close()
