"""A member shows that it runs while a request arrives, and only then."""

import asyncio
import contextlib

import pytest

from consensus import Client, ReadFailed, proxy
from consensus.client import connection
from consensus.client.frames import RECEIPT_NUMBER, UPGRADE_REQUEST, UPGRADE_RESPONSE, encode_frame
from consensus.hosting.ports import server
from consensus.runtime.net.addresses import split_address
from tests.consensus.hosting.hosts import Hosts, addresses
from tests.consensus.served import Notes
from tests.networks.links import SlowLink
from tests.waiting import wait_until

pytestmark = pytest.mark.slow


@pytest.fixture
def endpoint(tmp_path):
    hosts, clients = Hosts(tmp_path), addresses("a")
    hosts.start_all(addresses("a"), clients)
    yield clients["a"]
    hosts.stop()


@pytest.fixture
def receipts(monkeypatch):
    """The receipts that the member has sent."""
    sent = []

    def encode(fields, *data):
        if fields[0] == RECEIPT_NUMBER:
            sent.append(fields)
        return encode_frame(fields, *data)

    monkeypatch.setattr(server, "encode_frame", encode)
    return sent


async def test_calls_on_a_fast_link_get_no_receipt(endpoint, receipts, monkeypatch):
    monkeypatch.setattr(server, "RECEIPT_S", 2)  # longer than a busy host pauses
    async with Client([endpoint]) as client:
        notes = proxy(client, Notes, timeout_s=60)
        await asyncio.gather(*(notes.add.aio("x" * 300_000) for _ in range(10)))
        await asyncio.sleep(server.RECEIPT_S)  # the idle time is no part of the next upload
        await notes.add.aio("x" * 1_000_000)
    assert receipts == []


async def test_a_stalled_upload_gets_no_receipt(endpoint, receipts, monkeypatch):
    monkeypatch.setattr(server, "RECEIPT_S", 0.01)
    reader, writer = await asyncio.open_connection(*split_address(endpoint))
    with contextlib.closing(writer):
        writer.write(UPGRADE_REQUEST + b"\r\n" + encode_frame([1, "query", 1], bytes(1000))[:500])
        await reader.readuntil(b"\r\n\r\n")
        await asyncio.sleep(20 * server.RECEIPT_S)
        assert receipts == []
        writer.write(b"\0")
        await wait_until(lambda: len(receipts) == 1)


async def test_uploads_do_not_delay_leaving_a_member_that_freezes_in_the_next(
    endpoint, monkeypatch
):
    """The checks of the client wait behind each upload, which must not count as a round trip."""
    limits = []
    fail = connection.ClientConnection._fail

    def note_limit(link, pending, reason):
        limits.append((reason, link._silent_checks))
        fail(link, pending, reason)

    async def freeze_in_third_upload():  # in the link's thread, so the upload cannot overtake it
        await wait_until(lambda: link.uploaded_bytes > 660_000, 60)
        link.frozen.add(ports[0])

    monkeypatch.setattr(connection.ClientConnection, "_fail", note_limit)
    with contextlib.closing(SlowLink(uplink_bytes_per_s=125_000)) as link:
        ports = link.add(endpoint), link.add(endpoint)
        async with Client([f"127.0.0.1:{port}" for port in ports]) as client:
            notes = proxy(client, Notes, timeout_s=60)
            for _ in range(2):
                await notes.add.aio("x" * 280_000)
            third = asyncio.ensure_future(notes.add.aio("x" * 200_000))
            await asyncio.to_thread(link.run, freeze_in_third_upload())
            assert await third == 3
    assert limits[0] == ("does not answer", connection.FAILOVER_CHECKS)


async def test_an_upload_that_cannot_finish_moves_to_another_endpoint(endpoint):
    with contextlib.closing(SlowLink(uplink_bytes_per_s=40_000)) as link:
        async with Client([f"127.0.0.1:{link.add(endpoint)}", endpoint]) as client:
            notes = proxy(client, Notes, timeout_s=30)
            await notes.add.aio("small")
            assert await notes.add.aio("x" * 4_000_000) == 2
        assert link.uploaded_bytes > 40_000


async def test_an_upload_that_needs_most_of_its_time_crosses_a_shared_link_once(endpoint):
    with contextlib.closing(SlowLink(uplink_bytes_per_s=100_000)) as link:
        async with Client([f"127.0.0.1:{link.add(endpoint)}" for _ in range(2)]) as client:
            assert await proxy(client, Notes, timeout_s=10).add.aio("x" * 600_000) == 1
        assert link.uploaded_bytes < 700_000


async def test_a_timeout_names_a_response_that_is_still_arriving():
    async def drip(reader, writer):
        description = {"machines": [], "has_leader": True}
        with contextlib.closing(writer), contextlib.suppress(OSError):
            await reader.readuntil(b"\r\n\r\n")
            writer.write(UPGRADE_RESPONSE + encode_frame([0, None, description, None]))
            for byte in encode_frame([1, None, "x" * 1000, None]):
                writer.write(bytes([byte]))
                await writer.drain()
                await asyncio.sleep(0.05)
        has_ended.set()

    has_ended = asyncio.Event()
    async with await asyncio.start_server(drip, "127.0.0.1", 0) as member:
        async with Client([f"127.0.0.1:{member.sockets[0].getsockname()[1]}"]) as client:
            with pytest.raises(ReadFailed, match=r"still sending a response.*raise timeout_s"):
                await client.query(b"", timeout_s=2)
        await has_ended.wait()
