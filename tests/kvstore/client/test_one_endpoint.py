"""A client with one endpoint leaves a member that still answers, but has no leader."""

import asyncio

import pytest

from kvstore.client import AsyncClient
from tests.balancers import HiddenCluster
from tests.kvstore.client.servers import program_of
from tests.waiting import wait_until


@pytest.mark.slow
async def test_calls_and_watches_leave_a_member_that_is_cut_off(tmp_path, monkeypatch):
    async def use(client, key):
        assert await client.get(key) is None
        await client.put(key, "1")

    with HiddenCluster(program_of("kvstore"), tmp_path) as cluster, cluster.haproxy() as balancer:
        await wait_until(cluster.is_ready, 60)
        options = {"timeout_s": 60, "dial_timeout_s": 20}
        async with (
            AsyncClient(balancer, **options) as balanced,
            AsyncClient(cluster.name(monkeypatch), **options) as named,
            AsyncClient(balancer, **options) as watcher,
            watcher.watch("c") as watch,
        ):
            await asyncio.gather(use(balanced, "a"), use(named, "b"))
            with cluster.fault("cut off"):
                await asyncio.gather(use(balanced, "c"), use(named, "d"))
                assert (await asyncio.wait_for(anext(watch), 60)).kv.value == b"1"
