"""Calls that a stopping member ends raise the client's errors, not those of gRPC."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import grpc
import pytest

from kvstore.client import AsyncClient, EtcdError

pytestmark = pytest.mark.slow

ROUNDS = 15
TOGETHER = 40


class Ending(grpc.GenericRpcHandler):  # type: ignore[misc]
    """Ends every stream at once, without reading what is sent."""

    def service(self, details: Any) -> Any:
        async def end(requests: Any, context: Any) -> AsyncIterator[bytes]:
            await context.abort(grpc.StatusCode.UNAVAILABLE, "this member stops")
            yield b""

        return grpc.stream_stream_rpc_method_handler(end)


async def test_a_renewal_whose_call_ends_while_it_is_sent() -> None:
    server = grpc.aio.server()
    server.add_generic_rpc_handlers([Ending()])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        async with AsyncClient(f"127.0.0.1:{port}", timeout_s=0.05) as client:
            for _ in range(ROUNDS):
                renewals = [client.lease_keepalive(1) for _ in range(TOGETHER)]
                ended = await asyncio.gather(*renewals, return_exceptions=True)
                assert [error for error in ended if not isinstance(error, EtcdError)] == []
    finally:
        await server.stop(0)
