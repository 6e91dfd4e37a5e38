"""The HTTP/1.1 server of client ports."""

import asyncio
import socket

import pytest

from consensus.runtime.http1 import Http1Server
from consensus.runtime.sockets import listen


async def show_target(scope, _, send):
    parts = dict(scope["headers"])[b"host"], scope["path"].encode(), scope["query_string"]
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": b"|".join(parts)})


@pytest.mark.parametrize(
    ("target", "seen"),
    [
        (b"/a?b=http://c/d", b"header|/a|b=http://c/d"),
        (b"http://name:1/a%20b?c", b"name:1|/a b|c"),
        (b"HTTPS://ann@[::1]?c", b"[::1]|/|c"),
        (b"http://name", b"name|/|"),
    ],
)
async def test_the_target_may_be_a_whole_url(target, seen):
    bound = listen("127.0.0.1", 0)
    server = Http1Server(show_target, [bound])
    await server.start()
    reader, writer = await asyncio.open_connection(*bound.getsockname())
    writer.write(b"GET %b HTTP/1.0\r\nhost: header\r\n\r\n" % target)
    response = await reader.read()
    writer.close()
    await server.stop(60)
    assert response.partition(b"\r\n\r\n")[2] == seen


def test_accepted_connections_have_tcp_keepalive():
    with (
        listen("127.0.0.1", 0) as bound,
        socket.create_connection(bound.getsockname()),
        bound.accept()[0] as accepted,
    ):
        assert accepted.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        assert accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE) == 30
