"""A call whose connection is closed while the client logs in continues on a new connection."""

import asyncio

import pytest

from kvstore.client import AsyncClient, EtcdError, endpoints
from kvstore.embed import EmbeddedMember
from kvstore.errors import Code, Status
from tests.waiting import wait_until


@pytest.fixture
def address():
    with EmbeddedMember() as member:
        yield f"{member.host}:{member.port}"


@pytest.fixture(params=["silent", "replaced"])
def lose_connection(request, monkeypatch):
    """Return a function that makes the connection of a client's first login close after it."""
    monkeypatch.setattr(endpoints, "DRAIN_CHECK_S", 0.01)

    def prepare(client, error=None):
        connection = client.connection
        authenticate = connection._authenticate

        async def log_in(link, *arguments):
            monkeypatch.setattr(connection, "_authenticate", authenticate)
            token = await authenticate(link, *arguments)
            if request.param == "silent":
                link.mark_silent()
            else:
                await connection._dialer._new_link(link.endpoint, 30)
            await wait_until(lambda: not connection._dialer._retired, 30)
            if error is not None:
                raise error
            return token

        monkeypatch.setattr(connection, "_authenticate", log_in)

    return prepare


def client_of(addresses):
    return AsyncClient(addresses, user="ann", password="secret", timeout_s=60, dial_timeout_s=20)


@pytest.mark.parametrize("error", [None, EtcdError(Status(Code.UNAVAILABLE, "it has stopped"))])
async def test_each_write_is_applied_once(address, lose_connection, error):
    """If the first login fails, the second write begins its own on the closed connection."""
    async with client_of(address) as client:
        lose_connection(client, error)
        await asyncio.gather(client.put("a", "1"), client.put("a", "2"))
        assert (await client.get("a")).version == 2


async def test_a_read_is_answered(address, lose_connection):
    async with client_of(address) as client:
        lose_connection(client)
        assert await client.get("a") is None


async def test_a_watch_is_created(address, lose_connection):
    async with client_of(address) as client:
        lose_connection(client)
        async with client.watch("a") as watch:
            await client.put("a", "1")
            assert (await asyncio.wait_for(anext(watch), 60)).kv.value == b"1"


async def test_a_download_fails_over(address, lose_connection, tmp_path):
    async with client_of([address, address.replace("127.0.0.1", "localhost")]) as client:
        lose_connection(client)
        await client.snapshot(tmp_path / "backup.db")
        assert (tmp_path / "backup.db").stat().st_size > 0


@pytest.mark.parametrize("is_silent", [False, True])
@pytest.mark.parametrize("arguments", [("put", "a", "1"), ("get", "a")])
async def test_closing_the_client_cancels_the_waiting_calls(
    address, monkeypatch, arguments, is_silent
):
    async with client_of(address) as client:
        connection = client.connection
        authenticate = connection._authenticate

        async def log_in(link, *others):
            monkeypatch.setattr(connection, "_authenticate", authenticate)
            token = await authenticate(link, *others)
            if is_silent:
                link.mark_silent()
                await wait_until(lambda: not connection._dialer._retired, 30)
            await client.close()
            return token

        monkeypatch.setattr(connection, "_authenticate", log_in)
        calls = [getattr(client, arguments[0])(*arguments[1:]) for _ in range(3)]
        outcomes = await asyncio.gather(*calls, return_exceptions=True)
        assert [type(outcome) for outcome in outcomes] == [asyncio.CancelledError] * 3
        assert connection._dialer.current(connection.endpoints[0]) is None
        assert await client.get("a") is None


async def test_a_write_that_waits_for_a_health_check_is_not_sent_after_closing(
    address, monkeypatch
):
    async with client_of(address) as client:
        await client.get("a")
        monkeypatch.setattr("kvstore.client.link.FRESH_S", 0)
        link = client.connection._dialer.current(client.connection.endpoints[0])
        write = asyncio.create_task(client.put("a", "1"))
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        assert link.calls == 1, "the health check has begun"
        await client.close()
        await asyncio.wait([write])
        assert write.cancelled()
        assert await client.get("a") is None


async def test_a_client_works_at_once_after_closing_has_cancelled_a_dial(address):
    async with client_of(address) as client:
        write = asyncio.create_task(client.put("a", "1"))
        await asyncio.sleep(0)
        await client.close()
        assert await client.get("a") is None
        assert write.cancelled()
