"""Keepalive of HTTP/2 connections."""

from __future__ import annotations

import asyncio

import pytest

from kvstore.http2 import frames
from kvstore.http2.listener import ProtocolListener
from tests.kvstore.http2.raw_client import GREETING, TIMEOUT_S, Client, no_app

pytestmark = pytest.mark.slow

INTERVAL_S = 0.05


async def test_connection_is_closed_without_an_answer_to_ping() -> None:
    listener = ProtocolListener(
        no_app, keepalive_interval_s=INTERVAL_S, keepalive_timeout_s=10 * INTERVAL_S
    )
    server = await asyncio.get_running_loop().create_server(listener.accept, "127.0.0.1", 0)
    client = await Client.connect(f"127.0.0.1:{server.sockets[0].getsockname()[1]}")
    client.send(GREETING)
    for _ in range(3):
        _, flags, _, payload = await client.next(frames.PING)
        assert not flags & frames.ACK
        client.send(frames.frame(frames.PING, frames.ACK, 0, payload))
    await client.next(frames.PING)
    async with asyncio.timeout(TIMEOUT_S):
        assert await client.ended()
    client.close()
    server.close()
