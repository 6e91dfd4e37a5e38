"""The connections of HTTP requests that do not end."""

import asyncio
import contextlib
import socket

import httpx
import pytest

from consensus.client import http_transport
from consensus.client.http_transport import FailoverTransport
from consensus.runtime.net import connections
from consensus.runtime.security.secret import secret_contexts


async def test_a_request_that_is_cancelled_in_the_handshake_closes_its_connection():
    accepted = asyncio.Queue()
    tls = secret_contexts("a secret of this test").client
    server = await asyncio.start_server(lambda *ends: accepted.put_nowait(ends), "127.0.0.1", 0)
    async with server, httpx.AsyncClient(transport=FailoverTransport(tls), timeout=60) as client:
        _, port = server.sockets[0].getsockname()
        request = asyncio.create_task(client.get(f"https://127.0.0.1:{port}/status"))
        reader, writer = await accepted.get()
        try:
            assert await reader.read(1)
            request.cancel()
            await asyncio.wait_for(reader.read(), 30)
        finally:
            writer.close()
        await asyncio.wait([request])
    assert request.cancelled()


async def test_a_post_does_not_wait_for_a_dead_address(monkeypatch):
    async def answer(reader, writer):
        with contextlib.closing(writer), contextlib.suppress(EOFError, OSError):
            hosts.append((await reader.readuntil(b"\r\n\r\n")).splitlines()[1])
            writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")

    async def resolve(_):
        return ["127.0.0.2", "127.0.0.1"]

    async def connect(ip, port):
        return await (asyncio.Future() if ip == "127.0.0.2" else real_connect(ip, port))

    hosts, real_connect = [], connections._connect_socket
    monkeypatch.setattr(http_transport, "resolve", resolve)
    monkeypatch.setattr(connections, "_connect_socket", connect)
    monkeypatch.setattr(http_transport._EndpointPool, "_send_to", only_to("127.0.0.1"))
    transport = FailoverTransport(secret_contexts("a secret of this test").client)
    server = await asyncio.start_server(answer, "127.0.0.1", 0)
    async with server, httpx.AsyncClient(transport=transport, timeout=600) as client:
        endpoint = f"members.test:{server.sockets[0].getsockname()[1]}"
        assert (await client.post(f"http://{endpoint}/snapshot")).status_code == 204
    assert hosts == [f"Host: {endpoint}".encode()]


@pytest.mark.parametrize(
    ("scheme", "size", "error"),
    [
        ("https", 0, httpx.ConnectTimeout),
        ("http", 0, httpx.ReadTimeout),
        ("http", 64 << 20, httpx.WriteTimeout),  # more than the sockets' buffers hold
    ],
)
async def test_a_post_leaves_the_address_of_a_frozen_member(monkeypatch, scheme, size, error):
    async def answer(reader, writer):
        with contextlib.closing(writer), contextlib.suppress(EOFError, OSError):
            await reader.readuntil(b"\r\n\r\n")
            writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")

    async def resolve(_):
        return ["127.0.0.2", "127.0.0.1"]

    monkeypatch.setattr(http_transport, "resolve", resolve)
    tls = secret_contexts("a secret of this test")
    context = tls.server if scheme == "https" else None
    server = await asyncio.start_server(answer, "127.0.0.1", 0, ssl=context)
    port = server.sockets[0].getsockname()[1]
    url = f"{scheme}://members.test:{port}/snapshot"
    async with server, httpx.AsyncClient(transport=FailoverTransport(tls.client)) as client:
        with socket.create_server(("127.0.0.2", port)):
            with pytest.raises(error):
                await client.post(url, content=bytes(size), timeout=1)
            response = await client.post(url, timeout=30)
    assert response.status_code == 204


def only_to(expected):
    send_to = http_transport._EndpointPool._send_to

    def send(pool, address, request):
        assert address == expected
        return send_to(pool, address, request)

    return send
