"""Connections to a member that is stopping."""

import asyncio
import socket

import pytest

from consensus.runtime.concurrency.loopthread import LoopThread
from consensus.testing.network import LocalNetwork, LocalPort


async def listen(port):
    port.accept_peers(lambda reader, writer: None)


def test_a_connection_is_closed_if_the_loop_ends_before_it_is_accepted():
    port = LocalPort(LocalNetwork(), "a")
    loop = asyncio.new_event_loop()
    loop.run_until_complete(listen(port))
    for task in asyncio.all_tasks(loop):
        task.cancel()
        loop.run_until_complete(asyncio.wait([task]))
    near, far = socket.socketpair()
    with near, far:
        port.receive(far)
        loop.close()
        assert far.fileno() == -1


def test_a_member_that_stops_itself_refuses_connections_before_its_loop_ends():
    network = LocalNetwork()
    outcomes = []

    async def connect_when_closed():
        try:
            yield
        finally:  # the loop closes its generators after it has cancelled its tasks
            with pytest.raises(ConnectionRefusedError):
                network.connect("a", network.address("b"))
            outcomes.append("refused")

    async def begin(generator):
        await anext(generator)

    running, stopping = LoopThread("a"), LoopThread("b")
    generator = connect_when_closed()
    running.run(listen(LocalPort(network, "a")))
    stopping.run(listen(LocalPort(network, "b")))
    stopping.run(begin(generator))
    stopping.close()
    running.close()
    assert outcomes == ["refused"]
