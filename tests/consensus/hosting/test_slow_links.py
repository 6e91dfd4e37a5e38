"""A group works over links with a long round trip, if its election timeout allows for that."""

import contextlib

import pytest

from consensus import Client, Replica, proxy
from statemachines import Counter
from tests.consensus.hosting.slow_links import slow_link
from tests.ports import reserved_addresses

WAIT_S = 120


@pytest.mark.slow
@pytest.mark.timeout(400)
async def test_a_distant_member_serves_calls_is_healthy_and_takes_the_leadership(tmp_path):
    addresses = reserved_addresses(6)
    peers, endpoints = dict(zip("abc", addresses, strict=False)), addresses[3:]
    async with contextlib.AsyncExitStack() as running:
        replicas, counters = {}, {}
        for name, endpoint in zip(peers, endpoints, strict=True):
            dial = {
                address: await running.enter_async_context(slow_link(address))
                for other, address in peers.items()
                if (name == "c") != (other == "c")
            }
            options = {"dial": dial, "timeout_s": WAIT_S, "election_timeout_ms": 6000}
            replica = Replica(name, peers, tmp_path / name, client_address=endpoint, **options)
            replicas[name], counters[name] = replica, replica.replicate(Counter())
            await running.enter_async_context(replica)
        await counters["a"].add.aio(1)
        await replicas["a"].transfer_leadership.aio("a", WAIT_S)
        await counters["c"].add.aio(1)
        assert (await replicas["c"].health.aio()).healthy

        distant = [await running.enter_async_context(slow_link(each)) for each in endpoints[::-1]]
        client = await running.enter_async_context(Client(distant))
        await proxy(client, Counter, timeout_s=WAIT_S).add.aio(1)
        assert await proxy(client, Counter, timeout_s=WAIT_S).read.aio() == 3

        assert await replicas["c"].transfer_leadership.aio("c", WAIT_S) == "c"
        await counters["b"].add.aio(1)
        assert await counters["c"].read.aio() == 4
