"""A cancellation at any suspension leaves no lease, key, stream, file or member."""

import asyncio
import contextlib
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from kvstore.client import AsyncClient, Client, EtcdError
from kvstore.embed import EmbeddedCluster, EmbeddedMember
from tests.cancellation import PATIENCE_S, cancel_at_each_suspension
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

TTL_S = 3600
TIMEOUTS = {"timeout_s": PATIENCE_S, "dial_timeout_s": PATIENCE_S}


@pytest.fixture(scope="module")
def member():
    with EmbeddedMember() as running:
        yield running


@pytest.fixture
async def client(member, monkeypatch):
    monkeypatch.setattr(sys.modules["kvstore.client.lease"], "CANCEL_GRACE_S", PATIENCE_S)
    async with AsyncClient(member.endpoints, **TIMEOUTS) as connected:
        for each in await connected.leases():
            await connected.lease_revoke(each)
        yield connected


def open_calls(client):
    return sum(link.calls for link in client.connection._dialer._links.values())


async def lease(client):
    async with client.lease(TTL_S) as held:
        await client.put("held/key", "", lease=held.id)


async def lock(client):
    async with client.lock("held", ttl_s=TTL_S):
        await asyncio.sleep(0)


async def contended_lock(client):
    async with client.lock("held", ttl_s=TTL_S):
        with contextlib.suppress(TimeoutError):
            async with client.lock("held", ttl_s=TTL_S, timeout_s=0.05):
                pytest.fail("two holders")


async def election(client):
    async with (
        client.campaign("held", "first", ttl_s=TTL_S) as leadership,
        contextlib.aclosing(client.observe("held")) as leaders,
    ):
        await anext(leaders)
        await leadership.proclaim("second")
        await anext(leaders)


async def watch(client):
    async with client.watch("watched") as changes:
        await client.put("watched", "")
        await anext(changes)


@pytest.mark.parametrize("use", [lease, lock, contended_lock, election, watch])
async def test_a_block_of_a_client(client, use):
    async def is_released():
        return not (await client.leases() or await client.get_prefix("held/") or open_calls(client))

    await cancel_at_each_suspension(lambda: use(client), is_released)


async def test_a_snapshot(client, tmp_path):
    def is_released():
        return not open_calls(client) and {each.name for each in tmp_path.iterdir()} <= {"saved"}

    await cancel_at_each_suspension(lambda: client.snapshot(tmp_path / "saved"), is_released)


async def test_a_client(member):
    dialers = []

    async def use():
        async with AsyncClient(member.endpoints, **TIMEOUTS) as client:
            dialers.append(client.connection._current_dialer())
            await client.put("key", "value")
            await client.get("key")

    await cancel_at_each_suspension(
        use, lambda: not any(it._links or it._channels for it in dialers)
    )


@pytest.mark.parametrize("create", [EmbeddedMember, lambda: EmbeddedCluster(1)])
async def test_an_embedded_server(create):
    def member_threads():
        return {each for each in threading.enumerate() if each.name.startswith("kvstore member")}

    async def use():
        async with create():
            assert member_threads() - others

    others = member_threads()
    await cancel_at_each_suspension(use, lambda: member_threads() <= others)


def test_closing_a_blocking_client_ends_the_calls_of_other_threads(member):
    client = Client(member.endpoints, **TIMEOUTS)
    with member.client.lock("taken"), ThreadPoolExecutor() as pool, client:
        watching = pool.submit(list, client.watch("unchanged"))
        locking = pool.submit(client.lock("taken", ttl_s=TTL_S).__enter__)

        def streams():
            links = list(client._client.connection._dialer._links.values())
            return sum(len(link._streams) for link in links)

        wait_until_sync(lambda: streams() == 2, PATIENCE_S)
    assert watching.result() == []
    with pytest.raises(EtcdError, match="the client was closed"):
        locking.result()
    assert not member.client.get_prefix("taken/")
