"""Calls and subscriptions across lost responses, dead members and frozen members."""

import asyncio
import signal
from pathlib import Path

import pytest

from consensus import Client, OutcomeUnknown, events, observe, proxy, with_options
from consensus.launcher.cluster import Cluster, Program
from tests.consensus.calls.ledger import Booking, Ledger, Overdrawn
from tests.consensus.client.relays import losing_responses


async def test_a_lost_response_is_fetched_again(member):
    lost = [b"$encoded", b"$encoded", b"Overdrawn"]
    async with losing_responses(member.address, lost) as relay, Client(relay) as client:
        ledger = proxy(client, Ledger, timeout_s=60)
        assert await ledger.book.aio("a") == 1
        with pytest.raises(Overdrawn):
            await ledger.book.aio("a", -2)
    assert (lost, member.ledger.balance("a")) == ([], 1)


async def test_raw_commands_are_not_repeated(member):
    async with losing_responses(member.address, [b",777]"]) as relay, Client(relay) as client:
        with pytest.raises(OutcomeUnknown):
            await client.propose(b"Ledger " + Ledger.encode("book", account="a", amount=777), 60)
    assert member.ledger.balance("a") == 777


@pytest.mark.slow
async def test_a_call_that_may_be_applied_never_counts_as_dropped(member):
    losing = losing_responses(member.address, [b"$encoded"], reconnects=False)
    async with losing as relay, Client(relay) as client:
        await observe(client).get_async()
        with pytest.raises(OutcomeUnknown):
            await proxy(client, Ledger, timeout_s=1).book.aio("a")
    assert member.ledger.balance("a") == 1


async def test_members_and_clients_share_idempotency_keys(member):
    value = Booking("a", 1)
    assert with_options(member.ledger, idempotency_key="1").echo(value) == value
    assert with_options(member.ledger, idempotency_key="2").book("a") == 1
    async with Client(member.address) as client:
        ledger = proxy(client, Ledger, timeout_s=60)
        assert await with_options(ledger, idempotency_key="1").echo.aio(value) == value
        assert await with_options(ledger, idempotency_key="2").book.aio("a") == 1


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["native", "pysyncobj"])
@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "frozen"])
async def test_the_loss_of_the_leader_is_not_noticed(tmp_path, engine, fault):
    program = Program.serve(f"{Ledger.__module__}:Ledger", Path(__file__).parents[3])
    with Cluster(program, tmp_path, flags=["--engine", engine]) as cluster:
        for endpoint in cluster.endpoints:  # each member knows the releases of the others
            async with Client(endpoint) as client:
                ledger = proxy(client, Ledger, timeout_s=60)
                await with_options(ledger, idempotency_key="open").book.aio("a", 0)
                leader = cluster.named(
                    await anext(s.leader async for s in observe(client) if s.leader)
                )
        async with Client(sorted(cluster.endpoints, key=leader.client.__ne__)) as client:
            ledger, results, watched = proxy(client, Ledger, timeout_s=90), [], [0]

            async def call():
                for _ in range(20):
                    results.append(await ledger.book.aio("a"))
                    if len(results) == 100:
                        asyncio.get_running_loop().call_later(
                            0.002, leader.process.send_signal, fault
                        )

            async def watch():
                async with ledger.balance.watch("a") as balances:
                    while watched[-1] < 400:
                        watched.append(await anext(balances))

            async def receive(stream):
                return [(await anext(stream)).value.balance for _ in range(400)]

            async with events(ledger) as stream:
                received, *_ = await asyncio.gather(
                    receive(stream), watch(), *(call() for _ in range(20))
                )
            assert sorted(results) == received == [*range(1, 401)]
            assert watched == sorted(watched)
            assert await ledger.balance.aio("a") == 400
        cluster.kill(leader)
