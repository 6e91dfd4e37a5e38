"""A cluster that is offered several times its capacity. Each transaction sleeps."""

import asyncio
import time

import httpx
import pytest

from kvstore.apply.commands import Commands
from kvstore.client.txn import Put
from kvstore.embed import EmbeddedCluster
from kvstore.errors import TOO_MANY_REQUESTS, EtcdError

TXN_S = 0.05
LOAD = 5
REQUESTS = 500
TIMEOUT_S = 2.5
CAPACITY = REQUESTS / LOAD


@pytest.fixture
def slow_transactions(monkeypatch):
    txn = Commands.txn
    monkeypatch.setattr(Commands, "txn", lambda *each: time.sleep(TXN_S) or txn(*each))


@pytest.mark.slow
@pytest.mark.parametrize("role", ["leader", "follower"])
async def test_a_cluster_keeps_working_under_overload(slow_transactions, role):
    async def write(number):
        await asyncio.sleep(number * TXN_S / LOAD)
        try:
            await client.txn(then=[Put(f"/load/{number}", "x")], timeout_s=TIMEOUT_S)
        except EtcdError as error:
            return "rejected" if error.status == TOO_MANY_REQUESTS else "unknown"
        return "applied"

    async with EmbeddedCluster(election_timeout=2000, heartbeat_interval=200) as cluster:
        leader = await asyncio.to_thread(cluster.leader)
        member = next(each for each in cluster.members if (each is leader) == (role == "leader"))
        client = member.async_client
        term = (await client.range("/load/")).header.raft_term
        async with client.lease(4) as lease:
            await client.put("/owner", "x", lease=lease.id)
            revoked = await client.lease_grant(600)
            writes = asyncio.gather(*map(write, range(REQUESTS)))
            await asyncio.sleep(TIMEOUT_S + 1)
            await client.lease_revoke(revoked.id, timeout_s=30)
            outcomes = await writes
            async with httpx.AsyncClient(trust_env=False, timeout=30) as http:
                health = await http.get(f"{member.endpoints[0]}/health")
            await client.put("/after", "x")
            lease.check()
            assert await client.get("/owner") is not None
        stored = await client.range("/load/", prefix=True)

    numbers = {int(each.key.removeprefix(b"/load/")) for each in stored.kvs}
    assert {outcomes[each] for each in numbers} <= {"applied", "unknown"}
    assert outcomes.count("applied") == sum(outcomes[each] == "applied" for each in numbers)
    assert outcomes[REQUESTS // 2 :].count("applied") >= CAPACITY / 2 / 5
    assert outcomes.count("rejected") > 0
    assert len(numbers) < 2 * CAPACITY, "work was left for the time after the load"
    assert stored.header.raft_term == term
    assert health.status_code == 200
