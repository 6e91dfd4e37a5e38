"""A snapshot is written to memory or, for a large store, to a temporary file."""

import hashlib
import tempfile

from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.rpc import maintenance
from tests.kvstore.grpc_api import Api

BBOLT_MAGIC = (0xED0CDAED).to_bytes(4, "little")


async def snapshot_of(api):
    call = api.channel.unary_stream("/etcdserverpb.Maintenance/Snapshot")(b"")
    return b"".join([pb.SnapshotResponse.FromString(data).blob async for data in call])


async def test_a_client_with_the_user_agent_of_grpc_aio_gets_the_format_of_etcd(member):
    async with Api(member[1].base_url.netloc.decode()) as api:
        assert (await snapshot_of(api))[16:20] == BBOLT_MAGIC


async def test_memory_and_file_give_the_same_snapshot(member, monkeypatch):
    files, create = [], tempfile.TemporaryFile

    def recorded(**options):
        files.append(create(**options))
        return files[-1]

    monkeypatch.setattr(tempfile, "TemporaryFile", recorded)
    async with Api(member[1].base_url.netloc.decode()) as api:
        await api.put(b"key", b"value" * 20_000)
        from_memory = await snapshot_of(api)
        assert not files
        monkeypatch.setattr(maintenance, "IN_MEMORY_BYTES", 0)
        assert await snapshot_of(api) == from_memory
    assert len(files) == 1
    assert b"value" * 20_000 in from_memory
    assert hashlib.sha256(from_memory[:-32]).digest() == from_memory[-32:]
