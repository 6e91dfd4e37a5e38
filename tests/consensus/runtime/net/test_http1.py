"""The HTTP/1.1 server of client ports."""

import asyncio
import contextlib
import socket

import pytest

from consensus.runtime.net.http1 import Http1, Http1Server
from consensus.runtime.net.sockets import listen
from consensus.runtime.net.websocket import WebSocketConnection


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


@pytest.mark.parametrize("by_server", [True, False])
@pytest.mark.parametrize("has_header", [True, False])
async def test_a_cancelled_request_loses_its_connection_without_a_message(
    by_server, has_header, caplog
):
    request = asyncio.get_running_loop().create_future()

    async def work(_, __, send):
        if has_header:
            await send({"type": "http.response.start", "status": 200})
        request.set_result(asyncio.current_task())
        while True:  # noqa: ASYNC110 - it must run before the loop reports the connection's end
            await asyncio.sleep(0)

    bound = listen("127.0.0.1", 0)
    server = Http1Server(work, [bound])
    await server.start()
    reader, writer = await asyncio.open_connection(*bound.getsockname())
    writer.write(b"GET / HTTP/1.1\r\nhost: name\r\n\r\n")
    task = await request
    if by_server:
        await server.stop(0)
    else:
        task.cancel()  # as at the end of an event loop
    await task
    response = await reader.read()
    writer.close()
    await server.stop(60)
    assert [each.message for each in caplog.records if each.name.startswith("uvicorn")] == []
    assert response.partition(b"\r\n\r\n")[2] == b""


async def test_a_stop_during_the_handshake_of_a_websocket_logs_no_error(caplog):
    began, stops = asyncio.Event(), asyncio.Event()

    async def greet(_, __, send):
        began.set()
        await stops.wait()
        with contextlib.suppress(OSError):
            await send({"type": "websocket.accept"})
            await send({"type": "websocket.send", "text": "hello"})

    server = Http1(greet, websockets=WebSocketConnection)
    client, accepted = socket.socketpair()
    with client:
        await asyncio.get_running_loop().connect_accepted_socket(server.protocol, accepted)
        client.sendall(
            b"GET / HTTP/1.1\r\nhost: name\r\nconnection: upgrade\r\nupgrade: websocket\r\n"
            b"sec-websocket-version: 13\r\nsec-websocket-key: %b==\r\n\r\n" % (b"A" * 22)
        )
        await began.wait()
        stops.set()
        await server.drain(60)
    assert [each.message for each in caplog.records if each.levelname == "ERROR"] == []


def test_accepted_connections_have_tcp_keepalive():
    with (
        listen("127.0.0.1", 0) as bound,
        socket.create_connection(bound.getsockname()),
        bound.accept()[0] as accepted,
    ):
        assert accepted.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        assert accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE) == 30
