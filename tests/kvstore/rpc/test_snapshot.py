"""A snapshot is written to memory or, for a large store, to a temporary file."""

import hashlib
import tempfile

from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.rpc import maintenance
from tests.kvstore.grpc_api import Api


async def test_memory_and_file_give_the_same_snapshot(member, monkeypatch):
    files, create = [], tempfile.TemporaryFile

    def recorded(**options):
        files.append(create(**options))
        return files[-1]

    async def snapshot():
        call = api.channel.unary_stream("/etcdserverpb.Maintenance/Snapshot")(b"")
        return b"".join([pb.SnapshotResponse.FromString(data).blob async for data in call])

    monkeypatch.setattr(tempfile, "TemporaryFile", recorded)
    async with Api(member[1].base_url.netloc.decode()) as api:
        await api.put(b"key", b"value" * 20_000)
        from_memory = await snapshot()
        assert not files
        monkeypatch.setattr(maintenance, "IN_MEMORY_BYTES", 0)
        assert await snapshot() == from_memory
    assert len(files) == 1
    assert b"value" * 20_000 in from_memory
    assert hashlib.sha256(from_memory[:-32]).digest() == from_memory[-32:]
