"""A client with one endpoint leaves a bad connection.

On an idle host, ``CALL_TIMEOUT_S=7`` checks that the default timeout of a proxy is enough.
"""

import asyncio
import contextlib
import os
from pathlib import Path

import pytest

from consensus import ProposalDropped, SyncClient, events, proxy
from consensus.client import dialer
from consensus.launcher.cluster import Program, healthy
from consensus.launcher.ports import free_addresses
from tests.balancers import HiddenCluster, Relays
from tests.consensus.calls.ledger import Ledger
from tests.waiting import wait_until, wait_until_sync

pytestmark = pytest.mark.slow

TIMEOUT_S = float(os.environ.get("CALL_TIMEOUT_S", "60"))


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    program = Program.serve(f"{Ledger.__module__}:Ledger", Path(__file__).parents[3])
    with HiddenCluster(program, tmp_path_factory.mktemp("members")) as cluster:
        yield cluster


@pytest.fixture
def gateway(member):
    with contextlib.closing(Relays()) as relays:
        (relays.endpoint,) = free_addresses(1)
        relays.add(relays.endpoint, member.address)
        yield relays


async def call_in_each_way(client, account):
    ledger = proxy(client, Ledger, timeout_s=TIMEOUT_S)
    *balances, _, _ = await asyncio.gather(
        ledger.book.aio(account),
        asyncio.to_thread(ledger.book, account),
        ledger.balance.aio(account),
        asyncio.to_thread(ledger.balance, account),
    )
    return balances


@pytest.mark.parametrize("fault", ["killed", "frozen", "cut off"])
async def test_no_call_fails_behind_a_balancer_or_a_name(cluster, fault, monkeypatch):
    await wait_until(cluster.is_ready, 60)
    with SyncClient(cluster.endpoints, operation_timeout_s=60) as direct:
        direct.transfer_leadership(cluster.victim.name)
        proxy(direct, Ledger, timeout_s=60).book(fault, 0)
    with (
        cluster.haproxy() as balancer,
        SyncClient(balancer) as balanced,
        SyncClient(cluster.name(monkeypatch)) as named,
        SyncClient(cluster.name(monkeypatch)) as unused,
        SyncClient(balancer) as subscriber,
        events(proxy(subscriber, Ledger, timeout_s=60)) as stream,
    ):
        results = [await call_in_each_way(client, fault) for client in (balanced, named)]
        received = asyncio.get_running_loop().run_in_executor(
            None, lambda: [stream.get(60).value.balance for _ in range(22)]
        )
        with cluster.fault(fault):
            for _ in range(3):
                calls = [call_in_each_way(client, fault) for client in (balanced, named, unused)]
                results += await asyncio.gather(*calls)
            balances = sorted(balance for result in results for balance in result)
            assert balances == await received == [*range(1, 23)]


def test_an_operation_leaves_a_member_that_is_cut_off(cluster):
    wait_until_sync(cluster.is_ready, 60)
    with cluster.haproxy() as balancer, SyncClient(balancer, operation_timeout_s=60) as client:
        assert sorted(client.members()) == ["a", "b", "c"]
        with cluster.fault("cut off"):
            # The checks keep the client's connection open.
            wait_until_sync(
                lambda: (
                    bool(client.health()) and not healthy(cluster.victim.client, path="/readyz")
                ),
                60,
            )
            assert sorted(client.members()) == ["a", "b", "c"]


@pytest.mark.parametrize("fault", ["frozen", "cut off"])
def test_operations_leave_the_first_address_of_a_name(cluster, fault, monkeypatch, tmp_path):
    wait_until_sync(cluster.is_ready, 60)
    client = SyncClient(cluster.name(monkeypatch), operation_timeout_s=60)
    with client, cluster.fault(fault):
        if fault == "cut off":
            wait_until_sync(lambda: not healthy(cluster.victim.client, path="/readyz"), 60)
        assert sorted(client.members()) == ["a", "b", "c"]
        client.backup(tmp_path / "backup")
        assert (tmp_path / "backup").stat().st_size > 0


async def test_connections_that_a_gateway_has_lost_are_replaced(gateway, member, monkeypatch):
    monkeypatch.setattr("consensus.client.connection.DEAD_CHECKS", 1000)
    member.ledger.book("a", 0)
    with SyncClient(gateway.endpoint) as client:
        await call_in_each_way(client, "a")
        gateway.forget_connections()
        assert sorted(await call_in_each_way(client, "a")) == [3, 4]


def test_a_dial_without_a_greeting_does_not_delay_the_next(gateway):
    gateway.drops = lambda _, number: number == 0
    with SyncClient(gateway.endpoint) as client:
        assert proxy(client, Ledger, timeout_s=50).book("a") == 1
        wait_until_sync(lambda: gateway.open == 1, 30)


def test_refusals_cause_few_dials(gateway, member):
    link = member.replica._get_dispatcher().route
    link.restarting = True
    with SyncClient(gateway.endpoint) as client, pytest.raises(ProposalDropped):
        proxy(client, Ledger, timeout_s=3).book("a")
    link.restarting = False
    assert gateway.accepted <= 4


@pytest.mark.parametrize("can_dial", [True, False])
async def test_a_retired_connection_is_used_until_another_works(gateway, can_dial, monkeypatch):
    monkeypatch.setattr(dialer, "REDIAL_S", 0)
    monkeypatch.setattr(dialer, "REPLACE_TIMEOUT_S", 30 if can_dial else 0.01)
    with SyncClient(gateway.endpoint) as client:
        ledger = proxy(client, Ledger, timeout_s=60)
        async with events(ledger) as stream:
            with pytest.raises(TimeoutError):
                await stream.get_async(0.01)
            retired = client._get_dispatcher().route._dialers[0].link
            accepted = gateway.accepted
            gateway.drops = lambda _, number: number >= accepted and not can_dial
            retired.retire()
            assert await ledger.book.aio("a") == (await stream.get_async(60)).value.balance == 1
            await wait_until(lambda: retired.transport.is_closing() == can_dial, 30)
