"""A dial continues for a distant member, but no call waits for it while another member answers."""

import contextlib

import pytest

from consensus.launcher.ports import free_addresses
from kvstore.client import AsyncClient, value
from kvstore.embed import EmbeddedMember
from tests.balancers import Relays
from tests.networks.links import SlowLink
from tests.waiting import wait_until

pytestmark = pytest.mark.slow


@pytest.fixture
def link():
    with EmbeddedMember() as member, contextlib.closing(SlowLink()) as link:
        link.ports = [link.add(f"{member.host}:{member.port}") for _ in range(2)]
        link.endpoints = [f"127.0.0.1:{port}" for port in link.ports]
        yield link


async def test_a_write_leaves_a_silent_endpoint_before_its_dial_ends(link):
    link.frozen.add(link.ports[0])
    async with AsyncClient(link.endpoints, timeout_s=60, dial_timeout_s=8) as client:
        await client.put("a", "1")
        assert [*client.connection._dialer._dials] == [client.connection.endpoints[0]]


async def test_a_watch_reaches_distant_endpoints_and_unused_attempts_are_closed(link):
    link.round_trip_s = 2.4  # two of them outlast the wait at both endpoints
    async with (
        AsyncClient(link.endpoints, timeout_s=60, dial_timeout_s=8.4) as client,
        client.watch("a") as watch,
    ):
        link.round_trip_s = 0
        await client.put("a", "1")
        assert (await anext(watch)).kv.value == b"1"
        dialer = client.connection._dialer
        await wait_until(lambda: not (dialer._channels or dialer._retired), 30)


@pytest.mark.parametrize("is_member_frozen", [True, False])
async def test_a_large_read_leaves_a_silent_connection(link, monkeypatch, is_member_frozen):
    monkeypatch.setattr("kvstore.client.endpoints.KEEPALIVE_TIME_S", 600)
    with contextlib.closing(Relays()) as gateway:
        (first,) = free_addresses(1)
        gateway.add(first, link.endpoints[0])
        endpoints = [first, link.endpoints[1]]
        async with AsyncClient(endpoints, timeout_s=30, dial_timeout_s=600) as client:
            await client.get("a")
            if is_member_frozen:
                link.frozen.add(link.ports[0])
            else:
                gateway.forget_connections()
            assert not (await client.txn(when=[value("a") == "x" * 350_000])).succeeded
