"""Accepting connections."""

import asyncio
import socket

import pytest
import uvloop

from consensus.runtime.net.descriptors import Acceptor
from tests.waiting import wait_until


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_a_protocol_learns_the_end_of_a_connection_that_arrives_during_the_stop(run):
    made, lost = [], []

    class Recording(asyncio.Protocol):
        def connection_made(self, transport):
            made.append(self)

        def connection_lost(self, error):
            lost.append(self)

    async def stop_after(iterations):
        bound = socket.create_server(("127.0.0.1", 0))
        acceptor = Acceptor(bound, Recording)
        with socket.create_connection(bound.getsockname()):
            for _ in range(iterations):
                await asyncio.sleep(0)
            await acceptor.stop()
        await wait_until(lambda: lost == made)

    for iterations in range(8):
        run(stop_after(iterations))
    assert made
