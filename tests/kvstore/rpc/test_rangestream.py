"""RangeStream: its merged chunks are the response of Range."""

from __future__ import annotations

import itertools
from collections.abc import AsyncIterator
from typing import Any

import grpc
import pytest

from kvstore.errors import EtcdError
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.rpc import rangestream
from tests.kvstore.grpc_api import Api
from tests.kvstore.rpc.member import Member


@pytest.fixture
async def api(member: Member, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Api]:
    monkeypatch.setattr(rangestream, "CHUNK_KEYS", 3)
    async with Api(member[1].base_url.netloc.decode()) as api:
        await api.txn(*(pb.PutRequest(key=b"k%d" % n, value=b"v" * 100) for n in range(10)))
        await api.txn(pb.DeleteRangeRequest(key=b"k9"), pb.PutRequest(key=b"k3"))
        yield api


async def chunks_of(api: Api, request: pb.RangeRequest) -> list[pb.RangeResponse]:
    call = api.channel.unary_stream("/etcdserverpb.KV/RangeStream")(request.SerializeToString())
    return [pb.RangeStreamResponse.FromString(data).range_response async for data in call]


async def test_merged_chunks_equal_range(api: Api) -> None:
    variants = ({}, {"keys_only": True}, {"count_only": True}, {"revision": 2}, {"range_end": b""})
    for limit, fields in itertools.product((-1, 0, 1, 4, 9, 20), variants):
        request = pb.RangeRequest(**{"key": b"k0", "range_end": b"\0", "limit": limit, **fields})
        chunks = await chunks_of(api, request)
        merged = pb.RangeResponse.FromString(b"".join(c.SerializeToString() for c in chunks))
        assert merged == await api.call("KV/Range", request, pb.RangeResponse), request
        assert all(len(chunk.kvs) <= 4 for chunk in chunks)
        assert not any(chunk.HasField("header") for chunk in chunks[:-1])


async def test_large_values_end_a_chunk(api: Api) -> None:
    keys = [b"large%d" % number for number in range(4)]
    for key in keys:
        await api.put(key, b"v" * 1_100_000)
    chunks = await chunks_of(api, pb.RangeRequest(key=b"l", range_end=b"m"))
    assert [chunk.kvs[0].key for chunk in chunks if chunk.kvs] == keys


async def test_sort_target_without_order(api: Api) -> None:
    (chunk,) = await chunks_of(api, pb.RangeRequest(key=b"k", range_end=b"l", sort_target="MOD"))
    assert chunk.kvs[-1].key == b"k3"


async def test_refusals(api: Api) -> None:
    for fields, text in (
        ({"sort_order": "DESCEND"}, "custom sort orders"),
        ({"min_mod_revision": 1}, "revision filters"),
        ({"revision": 99}, "future revision"),
    ):
        with pytest.raises(grpc.aio.AioRpcError, match=text):
            await chunks_of(api, pb.RangeRequest(key=b"k", range_end=b"l", **fields))


async def test_writes_and_compaction_between_chunks(api: Api, member: Member) -> None:
    values, compact = [], False

    class WritingStream:
        async def __aiter__(self) -> Any:
            yield pb.RangeRequest(key=b"k", range_end=b"l")

        async def send(self, response: pb.RangeStreamResponse) -> None:
            values.extend(kv.value for kv in response.range_response.kvs)
            request = pb.CompactionRequest(revision=await api.put(b"k8", b"later"))
            if compact:
                await api.call("KV/Compact", request, pb.CompactionResponse)

    await rangestream.range_stream(member[0].context, WritingStream())
    assert len(values) == 9 and b"later" not in values
    compact = True
    with pytest.raises(EtcdError, match="compacted"):
        await rangestream.range_stream(member[0].context, WritingStream())
