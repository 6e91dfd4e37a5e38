"""While a group gets its first secret, a port serves connections with and without TLS."""

import asyncio
import contextlib
import socket

import pytest

from consensus.runtime.net.descriptors import Acceptor
from consensus.runtime.security.secret import secret_contexts
from consensus.runtime.system import loops
from consensus.transport.dialling import connect


class Echo(asyncio.Protocol):
    def connection_made(self, transport):
        self.data_received = transport.write


@pytest.fixture
async def port():
    server, client, _ = secret_contexts("the first secret of these tests")
    server.on_plain = lambda _: None
    bound = socket.create_server(("127.0.0.1", 0))
    acceptor = Acceptor(bound, Echo, server)
    yield bound.getsockname(), client
    await acceptor.stop()


async def test_a_request_that_is_followed_by_a_half_close_is_answered(port):
    with socket.create_connection(port[0]) as connection:
        connection.sendall(b"GET")
        connection.shutdown(socket.SHUT_WR)  # as ``nc -N`` does, before the port accepts
        connection.setblocking(False)
        assert await asyncio.get_running_loop().sock_recv(connection, 3) == b"GET"


@pytest.fixture(params=["waiting", "polling"])
def readiness(request, monkeypatch):
    if request.param == "polling":  # as in the default loop of Windows
        monkeypatch.setattr(loops, "BaseProactorEventLoop", object)


@pytest.mark.timeout(30)
@pytest.mark.parametrize("has_secret", [False, True])
async def test_a_silent_connection_blocks_no_other_and_can_speak_later(readiness, port, has_secret):
    (host, number), tls = port
    with contextlib.ExitStack() as stack:
        streams = []
        for context in None, tls if has_secret else None:
            streams.append(await connect(f"{host}:{number}", context, 30))
            stack.callback(streams[-1][1].transport.abort)
            await asyncio.sleep(3 * loops.POLL_S)
        for reader, writer in reversed(streams):
            writer.write(b"GET")
            assert await reader.readexactly(3) == b"GET"
