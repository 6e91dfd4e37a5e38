"""A client with one endpoint leaves a member that is lost."""

import asyncio
import contextlib

import pytest

from consensus.launcher.ports import free_addresses
from kvstore.client import AsyncClient
from kvstore.client.endpoints import Dialer, Endpoint
from kvstore.client.failover import Unreachable
from kvstore.embed import EmbeddedMember
from tests.balancers import HiddenCluster, Relays
from tests.kvstore.processes import program_of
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


@pytest.fixture
def gateway():
    with EmbeddedMember() as member, contextlib.closing(Relays()) as relays:
        (relays.endpoint,) = free_addresses(1)
        relays.add(relays.endpoint, f"{member.host}:{member.port}")
        yield relays


@pytest.mark.slow
async def test_a_renewal_leaves_a_connection_that_another_call_has_replaced(gateway, monkeypatch):
    monkeypatch.setattr("kvstore.client.endpoints.KEEPALIVE_TIME_S", 600)
    async with AsyncClient(gateway.endpoint, timeout_s=30, dial_timeout_s=20) as client:
        lease = await client.lease_grant(600)
        gateway.forget_connections()
        renewal = asyncio.create_task(client.lease_keepalive(lease.id, timeout_s=600))
        link = client.connection._dialer.current(client.connection.endpoints[0])
        await wait_until(lambda: link.calls > 0 or renewal.done(), 30)
        link.mark_silent()
        assert await client.get("a") is None
        assert await asyncio.wait_for(renewal, 30) == 600


@pytest.mark.slow
async def test_a_write_dials_again_while_a_balancer_chooses_a_lost_member(gateway, monkeypatch):
    monkeypatch.setattr("kvstore.client.connection.BALANCER_S", 60)
    gateway.drops = lambda _, number: number < 1
    async with AsyncClient(gateway.endpoint, timeout_s=60, dial_timeout_s=10) as client:
        await client.put("a", "1")
        assert (await client.get("a")).version == 1


async def test_a_call_does_not_join_a_dial_that_has_just_failed(monkeypatch):
    """It would fail without suspending, and its retries would block the event loop."""
    dialer, endpoint, dials = Dialer(None, 1), Endpoint.parse("127.0.0.1:1", False), []
    later = []

    async def fail(_):
        dials.append(endpoint)
        if not later:  # it starts before the callbacks of this task
            later.append(asyncio.create_task(dialer.connect(endpoint, 30)))
        raise Unreachable("silent")

    monkeypatch.setattr(dialer, "_dial", fail)
    with pytest.raises(Unreachable):
        await dialer.connect(endpoint, 30)
    with pytest.raises(Unreachable):
        await later[0]
    assert len(dials) == 2
