"""A client that nothing refers to frees its thread and its connections."""

import gc

from consensus import Client, SyncClient, events, proxy
from tests.consensus.calls.ledger import Ledger
from tests.waiting import wait_until, wait_until_sync


def test_a_client_lives_as_long_as_its_proxies_and_streams(member):
    client = SyncClient(member.address)
    loop = client._get_dispatcher().portal.loop
    ledger = proxy(client, Ledger, timeout_s=60)
    del client
    stream = events(ledger)
    assert ledger.book("a") == 1
    del ledger
    gc.collect()
    assert stream.get(60).value.balance == 1
    del stream
    wait_until_sync(lambda: gc.collect() >= 0 and loop.is_closed(), 60)


async def test_a_dropped_client_of_an_event_loop_closes_its_connection(member):
    client = Client(member.address)
    assert await proxy(client, Ledger, timeout_s=60).book.aio("a") == 1
    transport = client._route._dialers[0].link.transport
    del client
    await wait_until(lambda: gc.collect() >= 0 and transport.is_closing(), 60)
