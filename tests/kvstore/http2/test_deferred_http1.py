"""Connections that arrive before uvicorn is imported."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest

from kvstore.http2 import deferred_http1
from kvstore.http2.deferred_http1 import DeferredHttp1
from tests.waiting import wait_until

Imports = asyncio.Queue[Exception | None]


async def echo_path(scope: Any, _: Any, send: Any) -> None:
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": scope["raw_path"]})


@pytest.fixture
def imports(monkeypatch: pytest.MonkeyPatch) -> Imports:
    """Each import waits for its outcome in this queue."""
    outcomes = Imports()

    async def wait(*_: str) -> None:
        if error := await outcomes.get():
            raise error

    monkeypatch.setattr(deferred_http1, "import_in_thread", wait)
    return outcomes


@asynccontextmanager
async def waiting_request(
    http1: DeferredHttp1, start: bytes = b"GET /path HTTP/1.0\r\n\r\n", rest: bytes = b""
) -> AsyncIterator[asyncio.StreamReader]:
    """Send the start of a request, and the rest when the server has stopped reading."""
    ours, theirs = socket.socketpair()
    served, _ = await asyncio.get_running_loop().connect_accepted_socket(http1.protocol, theirs)
    reader, writer = await asyncio.open_connection(sock=ours)
    try:
        writer.write(start)
        await wait_until(lambda: not served.is_reading())
        writer.write(rest)
        yield reader
    finally:
        writer.close()
        await writer.wait_closed()


async def test_waiting_requests_are_answered(imports: Imports) -> None:
    http1 = DeferredHttp1(echo_path)
    async with (
        waiting_request(http1) as whole,
        waiting_request(http1, b"GET /two-", b"parts HTTP/1.0\r\n\r\n") as split,
    ):
        imports.put_nowait(None)
        assert (await whole.read()).endswith(b"/path")
        assert (await split.read()).endswith(b"/two-parts")


async def test_a_failed_import_is_repeated(imports: Imports) -> None:
    http1 = DeferredHttp1(echo_path)
    async with waiting_request(http1) as response:
        imports.put_nowait(OSError("too many open files"))
        assert await response.read() == b""
    async with waiting_request(http1) as response:
        imports.put_nowait(None)
        assert (await response.read()).endswith(b"/path")


@pytest.mark.usefixtures("imports")
async def test_drain_closes_waiting_connections() -> None:
    http1 = DeferredHttp1(echo_path)
    async with waiting_request(http1) as response:
        await http1.drain(60)
        assert await response.read() == b""
