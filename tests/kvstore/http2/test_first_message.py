"""Streams whose first message is answered without a task."""

import asyncio

import attrs
import pytest

from kvstore.errors import NO_LEADER, EtcdError
from kvstore.http2 import frames, streams
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.rpc.framing import frame
from kvstore.rpc.registry import Kind
from tests.kvstore.http2.raw_client import GREETING, Client
from tests.kvstore.rpc import grpc_server
from tests.waiting import wait_until

FAILS, HANGS = 100, 101
END = frames.frame(frames.DATA, frames.END_STREAM, 1)


async def first_message(request, _):
    """Answers with the negative number, so that tests see which handler ran."""
    await asyncio.sleep(3600 if request.lease == HANGS else 0)
    if request.lease == FAILS:
        raise EtcdError(NO_LEADER)
    return pb.RangeResponse(count=-request.lease)


async def each_message(stream):
    async for request in stream:
        await stream.send(pb.RangeResponse(count=request.lease))


def data(*numbers):
    body = b"".join(frame(pb.PutRequest(lease=number).SerializeToString()) for number in numbers)
    return frames.frame(frames.DATA, 0, 1, body)


async def answer(client):
    kind, *_, payload = await client.next(frames.DATA, frames.HEADERS)
    assert kind == frames.DATA
    return pb.RangeResponse.FromString(payload[5:]).count


@pytest.fixture(params=["no task", "worker"])
async def served(request, monkeypatch):
    monkeypatch.setattr(grpc_server, "MODE", request.param)
    method = grpc_server.echo_method("Echo", Kind.BIDI_STREAM, each_message)
    async with grpc_server.serve(attrs.evolve(method, first_message=first_message)) as served:
        yield served


@pytest.fixture
async def client(served):
    client = await Client.connect(served.address)
    client.send(GREETING)
    yield client
    client.close()


@pytest.mark.parametrize("ends_early", [False, True])
@pytest.mark.parametrize(
    ("parts", "answers"),
    [([[1]], [-1]), ([[1], [2]], [-1, 2]), ([[1, 2]], [1, 2]), ([[FAILS], [2]], [FAILS, 2])],
)
async def test_each_message_is_answered_once_and_in_order(client, parts, answers, ends_early):
    client.send(client.head(1) + b"".join(data(*part) for part in parts) + END * ends_early)
    assert (await client.headers())[":status"] == "200"
    assert [await answer(client) for _ in answers] == answers
    client.send(END * (not ends_early))
    assert await client.headers() == {"grpc-status": "0"}


async def test_a_stream_that_stays_open_gets_a_task(served, client):
    client.send(client.head(1) + data(1))
    await client.headers()
    assert await answer(client) == -1
    await wait_until(lambda: served.app.open_calls == 1)
    client.send(data(2))
    assert await answer(client) == 2


async def test_a_refusal_after_the_first_message_is_sent_as_trailers(served, client, monkeypatch):
    monkeypatch.setattr(streams, "UNARY_WAIT_S", 3600)
    client.send(client.head(1) + data(1))
    await client.headers()
    served.app.close()
    client.send(data(2))
    trailers = await client.headers()
    assert trailers["grpc-status"] == "14" and ":status" not in trailers


async def test_a_reset_cancels_the_first_message(served, client):
    client.send(client.head(1) + data(HANGS))
    await wait_until(lambda: served.app.open_calls == 1)
    client.send(frames.rst_stream(1, frames.ErrorCode.CANCEL))
    await wait_until(lambda: served.app.open_calls == 0)
