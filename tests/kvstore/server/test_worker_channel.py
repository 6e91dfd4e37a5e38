"""Flow control between a worker and the main process; both ends are in this process."""

import asyncio
import logging
import os
import socket
import time
from types import SimpleNamespace

import grpc
import pytest

from consensus.runtime.logs import get_logger
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.rpc.framing import frame
from kvstore.rpc.grpc_asgi import GrpcApp
from kvstore.rpc.registry import Kind, Method, Registry
from kvstore.server.listeners import Listeners
from kvstore.server.workers import dispatch
from kvstore.server.workers.__main__ import _ForwardingHandler
from tests.kvstore.rpc.grpc_server import relayed
from tests.logs import capture_logs
from tests.waiting import wait_until

PATH = "/test.Sizes/Get"
SCOPE = {
    "method": "POST",
    "path": PATH,
    "headers": [(b"content-type", b"application/grpc")],
    "extensions": {"http.response.trailers": {}},
    "client": None,
}
MB = 10**6


@pytest.fixture
async def relay():
    async def get(request, _):
        return pb.PutRequest(value=bytes(request.limit))

    method = Method("test.Sizes", "Get", pb.RangeRequest, pb.PutRequest, Kind.UNARY, get, False)
    async with relayed(GrpcApp(Registry([method]), MB)) as relay:
        yield relay


async def responses_to(relay, *sizes):
    """Return the header block and the size of each response, in the order of their arrival."""
    responses = []

    def respond(head, body, _):
        responses.append((head, len(pb.PutRequest.FromString(body[5:]).value)))

    for size in sizes:
        body = frame(pb.RangeRequest(limit=size).SerializeToString())
        relay.unary_handler(SCOPE)(SimpleNamespace(respond=respond), body, None, time.monotonic())
    await wait_until(lambda: len(responses) == len(sizes), 60)
    return responses


async def test_smaller_responses_pass_large_ones(relay):
    responses = await responses_to(relay, 5 * MB, MB, 10)
    assert [size for _, size in responses] == [10, MB, 5 * MB]


async def test_the_main_process_logs_the_events_of_a_worker(relay, monkeypatch):
    logger = logging.getLogger("kvstore.example")
    monkeypatch.setattr(logger, "handlers", [_ForwardingHandler(relay)])
    get_logger(logger.name).error("a request failed", exc_info=ValueError("hunter2"), size=7)
    logger.error("from a %s", "library")
    with capture_logs() as logs:
        await wait_until(lambda: len(logs) == 2)
    assert logs[0].pop("exception").endswith("MessageWithheld: ValueError")
    assert logs == [
        {"event": "a request failed", "log_level": "error", "size": 7, "worker": os.getpid()},
        {"event": "from a library", "log_level": "warning", "worker": os.getpid()},
    ]


async def test_calls_are_refused_while_too_many_responses_wait(relay, monkeypatch):
    monkeypatch.setattr(dispatch, "BACKLOG_BYTES_MAX", MB)
    for _ in range(2):
        refused, served = await responses_to(relay, 2 * MB, 10)
        assert b"etcdserver: too many requests" in refused[0]
        assert served[1] == 2 * MB


@pytest.mark.slow
async def test_a_full_channel_slows_clients_down(relay):
    bound = socket.create_server(("127.0.0.1", 0))
    listeners = Listeners(relay, [bound])
    await listeners.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{bound.getsockname()[1]}") as channel:
        get = channel.unary_unary(PATH, pb.RangeRequest.SerializeToString)
        relay.pause_writing()
        calls = asyncio.gather(*(get(pb.RangeRequest(key=bytes(MB))) for _ in range(80)))
        await wait_until(lambda: bool(relay._on_drained), 60)
        assert relay.unread_bytes == 0
        relay.resume_writing()
        assert await calls == [b""] * 80
    await listeners.stop()
