"""HTTP/1.1 connections: fairness, header limits and pipelining."""

from __future__ import annotations

import asyncio
import gc
import socket
import weakref
from collections.abc import AsyncIterator
from typing import Any

import pytest

from consensus.runtime.net.connections import reset
from consensus.runtime.net.http1 import HEADER_BYTES_MAX, HEADER_LINES_MAX, Http1Server
from tests.waiting import wait_until

CHUNKS = 20_000


async def test_fragmented_body_does_not_block_other_connections() -> None:
    begun = asyncio.Event()
    order: list[str] = []
    size = 0

    async def app(scope: Any, receive: Any, send: Any) -> None:
        nonlocal size
        begun.set()
        more = True
        while more:
            event = await receive()
            size += len(event["body"])
            more = event["more_body"]
        order.append(scope["path"])
        await send({"type": "http.response.start", "status": 204, "headers": []})
        await send({"type": "http.response.body"})

    listening = socket.create_server(("127.0.0.1", 0))
    server = Http1Server(app, [listening])
    await server.start()
    host, port = listening.getsockname()
    try:
        async with asyncio.timeout(60):
            greedy, modest = [await asyncio.open_connection(host, port) for _ in range(2)]
            head = b"POST /greedy HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n"
            greedy[1].write(head + b"1\r\na\r\n" * CHUNKS + b"0\r\n\r\n")
            await begun.wait()
            modest[1].write(b"GET /modest HTTP/1.1\r\nhost: x\r\n\r\n")
            for reader, writer in (modest, greedy):
                assert (await reader.readuntil(b"\r\n")).startswith(b"HTTP/1.1 204")
                writer.close()
    finally:
        await server.stop(1)
    assert order == ["/modest", "/greedy"]
    assert size == CHUNKS


@pytest.fixture
async def address() -> AsyncIterator[tuple[str, int]]:
    """A server that answers with the path and the size of the headers."""

    async def app(scope: Any, receive: Any, send: Any) -> None:
        while (await receive()).get("more_body"):
            pass
        size = sum(len(name) + len(value) for name, value in scope["headers"])
        body = f"{scope['path']} {size}".encode()
        length = (b"content-length", b"%d" % len(body))
        await send({"type": "http.response.start", "status": 200, "headers": [length]})
        await send({"type": "http.response.body", "body": body})

    listening = socket.create_server(("127.0.0.1", 0))
    server = Http1Server(app, [listening])
    await server.start()
    yield listening.getsockname()
    await server.stop(1)


async def answers(address: tuple[str, int], sent: bytes) -> bytes:
    """Return all that the server says until it closes the connection."""
    async with asyncio.timeout(30):
        reader, writer = await asyncio.open_connection(*address)
        writer.write(sent)
        found = await reader.read()
        writer.close()
        return found


def head(headers: bytes, path: bytes = b"/", connection: bytes = b"close") -> bytes:
    return b"GET %b HTTP/1.1\r\nhost: x\r\nconnection: %b\r\n%b\r\n" % (path, connection, headers)


@pytest.mark.parametrize(
    "headers",
    [
        b"x: " + b"v" * 30_000 + b"\r\n",
        b"x: " + b"v" * 900_000 + b"\r\n",
        (b"x: " + b"v" * 440 + b"\r\n") * 2_000,
    ],
    ids=["30 KB", "900 KB", "2000"],
)
async def test_header_limit_equals_that_of_go(address: tuple[str, int], headers: bytes) -> None:
    assert (await answers(address, head(headers))).startswith(b"HTTP/1.1 200 ")


@pytest.mark.parametrize(
    "headers",
    [
        b"x: " + b"v" * (HEADER_BYTES_MAX + 10_000) + b"\r\n",
        b"x: " + b"v" * 5_000_000 + b"\r\n",
        b"x:\r\n" * (2 * HEADER_LINES_MAX),
    ],
    ids=["just too long", "5 MB", "too many"],
)
async def test_too_long_headers_are_refused(address: tuple[str, int], headers: bytes) -> None:
    answer = await answers(address, head(headers))
    assert answer.startswith(b"HTTP/1.1 431 Request Header Fields Too Large\r\n")
    assert f"{HEADER_BYTES_MAX} bytes and {HEADER_LINES_MAX} lines".encode() in answer


async def test_malformed_request_gets_a_reason(address: tuple[str, int]) -> None:
    answer = await answers(address, b"GET / HTTP/1.1\r\n\r\n")
    assert answer.startswith(b"HTTP/1.1 400 Bad Request\r\n")
    assert b"Missing mandatory Host: header" in answer
    answer = await answers(address, b"nonsense\r\n\r\n")
    assert b"Invalid HTTP request received: illegal request line" in answer


async def test_requests_that_come_at_once_are_answered_in_order(address: tuple[str, int]) -> None:
    long = b"x: " + b"v" * 20_000 + b"\r\n"
    requests = [head(long, b"/%d" % each, b"keep-alive") for each in range(20)]
    found = await answers(address, b"".join([*requests, head(b"", b"/last")]))
    assert [int(part.split()[0]) for part in found.split(b"\r\n\r\n/")[1:-1]] == list(range(20))
    assert found.endswith(b"/last 20")


async def test_a_connection_that_is_reset_is_freed() -> None:
    async def app(scope: Any, receive: Any, send: Any) -> None:
        await send({"type": "http.response.start", "status": 204, "headers": []})
        await send({"type": "http.response.body"})

    listening = socket.create_server(("127.0.0.1", 0))
    server = Http1Server(app, [listening])
    await server.start()
    try:
        reader, writer = await asyncio.open_connection(*listening.getsockname())
        writer.write(head(b"", connection=b"keep-alive"))
        await reader.readuntil(b"\r\n\r\n")
        (connection,) = map(weakref.ref, server._state.connections)
        reset(writer.transport)
        await wait_until(lambda: gc.collect() >= 0 and connection() is None, 20)
    finally:
        await server.stop(1)
