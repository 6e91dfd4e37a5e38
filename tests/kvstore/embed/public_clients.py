"""Tests with two public clients of etcd. test_distributions.py runs them on an installed wheel."""

import asyncio

import aetcd
import etcd3gw


def test_aetcd_over_grpc(kvstore_member):
    async def use():
        async with aetcd.Client(kvstore_member.host, kvstore_member.port) as client:
            assert await client.get(b"key") is None
            watch = await client.watch(b"key")
            lease = await client.lease(60)
            await client.put(b"key", b"value", lease=lease)
            assert (await anext(aiter(watch))).kv.value == b"value"
            await watch.cancel()
            await lease.revoke()
            assert await client.get(b"key") is None

    asyncio.run(use())


def test_etcd3gw_over_json(kvstore_member):
    client = etcd3gw.client(kvstore_member.host, kvstore_member.port)
    assert client.create("key", "first")
    assert not client.create("key", "second")
    assert client.replace("key", "first", "third")
    assert client.get("key") == [b"third"]
    with client.lock("lock") as lock:
        assert lock.is_acquired()


def test_etcd3gw_after_a_change_of_the_leader(kvstore_cluster):
    leader = kvstore_cluster.leader()
    etcd3gw.client(leader.host, leader.port).put("key", "value")
    leader.stop()
    leader = kvstore_cluster.leader()
    assert etcd3gw.client(leader.host, leader.port).get("key") == [b"value"]
