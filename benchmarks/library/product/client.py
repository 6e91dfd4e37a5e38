"""Sends HTTP requests in a closed loop.

The client shares the cores with the servers. It uses plain sockets, because an HTTP library would
need about as much CPU time for a request as the web server does.
"""

from __future__ import annotations

import json
import math
import re
import selectors
import socket
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from typing import Any, Final
from uuid import uuid4

from benchmarks.common.figures import LoadResult
from benchmarks.common.processes import GroupFailed
from consensus.launcher.ports import HOST

TIMEOUT_S: Final = 60.0
_LENGTH: Final = re.compile(rb"content-length: (\d+)")


def get(path: str) -> bytes:
    return f"GET {path} HTTP/1.1\r\nhost: shop\r\n\r\n".encode()


def post(path: str, value: object = None) -> bytes:
    body = json.dumps(value)
    return (
        f"POST {path} HTTP/1.1\r\nhost: shop\r\nrequest-id: {uuid4()}\r\n"
        f"content-type: application/json\r\ncontent-length: {len(body)}\r\n\r\n{body}"
    ).encode()


def ask(port: int, request: bytes) -> Any:
    """Return the decoded answer to one request."""
    _, [answer] = drive([port], 1, iter([request]))
    return answer


def drive(
    ports: Sequence[int], connections: int, requests: Iterator[bytes], seconds: float = math.inf
) -> tuple[LoadResult, list[Any]]:
    """Keep one request in flight on each connection; return the figures and the decoded answers.

    Raises:
        GroupFailed: a request has failed or timed out.
    """
    times_s, bodies = [], []
    with ExitStack() as cleanup, selectors.DefaultSelector() as selector:

        def send(connection: socket.socket) -> None:
            if request := next(requests, None):
                pending = connection, time.monotonic(), bytearray()
                selector.register(connection, selectors.EVENT_READ, pending)
                connection.sendall(request)

        addresses = [(HOST, ports[number % len(ports)]) for number in range(connections)]
        opened = [cleanup.enter_context(socket.create_connection(each)) for each in addresses]
        began_s, cpu_s = time.monotonic(), time.thread_time()
        for connection in opened:
            send(connection)
        while selector.get_map():
            if not (events := selector.select(TIMEOUT_S)):
                raise GroupFailed(f"a web server did not answer in {TIMEOUT_S:g} s")
            for key, _ in events:
                connection, sent_s, received = key.data
                if (body := _receive(connection, received)) is not None:
                    times_s.append(time.monotonic() - sent_s)
                    bodies.append(body)
                    selector.unregister(connection)
                    if time.monotonic() < began_s + seconds:
                        send(connection)
        result = LoadResult.of(times_s, time.monotonic() - began_s, time.thread_time() - cpu_s)
    return result, [json.loads(body) for body in bodies]


def _receive(connection: socket.socket, received: bytearray) -> bytearray | None:
    """Add to ``received``, and return the body once the response is complete."""
    if not (data := connection.recv(65536)):
        raise GroupFailed("a web server closed the connection")
    received += data
    head, separator, body = received.partition(b"\r\n\r\n")
    if not (separator and (length := _LENGTH.search(head)) and len(body) == int(length[1])):
        return None
    if not head.startswith(b"HTTP/1.1 200"):
        raise GroupFailed(f"a request failed: {received.decode(errors='replace')}")
    return body
