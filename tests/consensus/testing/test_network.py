"""Connections to a member that is stopping."""

import asyncio
import socket

from consensus.testing.network import LocalNetwork, LocalPort


def test_a_connection_is_closed_if_the_loop_ends_before_it_is_accepted():
    port = LocalPort(LocalNetwork(), "a")

    async def listen():
        port.accept_peers(lambda reader, writer: None)

    loop = asyncio.new_event_loop()
    loop.run_until_complete(listen())
    near, far = socket.socketpair()
    with near, far:
        port.receive(far)
        loop.close()
        assert far.fileno() == -1
