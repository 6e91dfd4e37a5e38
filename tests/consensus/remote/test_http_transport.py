"""The connections of HTTP requests that do not end."""

import asyncio

import httpx

from consensus.remote.http_transport import FailoverTransport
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
