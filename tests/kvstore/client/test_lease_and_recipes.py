"""Leases, locks with fencing tokens, and elections, against real servers."""

from __future__ import annotations

import asyncio
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any, cast

import pytest

from kvstore.client import (
    AsyncClient,
    Code,
    Connection,
    EtcdError,
    Leadership,
    Lease,
    LeaseLost,
    Lock,
    Put,
    rpcs,
)
from kvstore.client.lease import LeaseCalls
from kvstore.pb import etcdserverpb_pb2 as pb
from tests.kvstore.processes import cluster
from tests.waiting import wait_until


async def test_lease_calls(client: AsyncClient) -> None:
    lease = await client.lease_grant(60)
    await client.put("/leased", "1", lease=lease.id)
    info = await client.lease_time_to_live(lease.id, keys=True)
    assert info.granted_ttl_s == 60
    assert 50 < info.ttl_s <= 60
    assert info.keys == (b"/leased",)
    assert lease.id in await client.leases()
    assert await client.lease_keepalive(lease.id) == 60
    await client.lease_revoke(lease.id)
    assert await client.get("/leased") is None
    assert (await client.lease_time_to_live(lease.id)).ttl_s == -1
    with pytest.raises(LeaseLost):
        await client.lease_keepalive(lease.id)
    with pytest.raises(EtcdError, match="requested lease not found") as gone:
        await client.lease_revoke(lease.id)
    assert gone.value.status.code is Code.NOT_FOUND
    with pytest.raises(EtcdError, match="too large lease TTL"):
        await client.lease_grant(9_000_000_001)


@pytest.mark.slow
async def test_a_lease_is_kept_alive_and_revoked_at_the_end(client: AsyncClient) -> None:
    async with client.lease(2) as lease:
        await client.put("/alive", "1", lease=lease.id)
        began = asyncio.get_running_loop().time()
        # Longer than the lease lives without renewals, by a second: expiry comes within one.
        while asyncio.get_running_loop().time() - began < lease.ttl_s + 1.5:
            assert await client.get("/alive") is not None
            await asyncio.sleep(0.2)
        assert not lease.is_lost
    assert await client.get("/alive") is None


async def test_a_revoked_lease_is_noticed(client: AsyncClient) -> None:
    async with client.lease(2) as lease:
        await client.lease_revoke(lease.id)
        await asyncio.wait_for(lease.wait_lost(), 5)
        with pytest.raises(LeaseLost, match=f"{lease.id:x}"):
            lease.check()


@pytest.mark.slow
async def test_a_lease_that_cannot_be_renewed_is_lost_in_time(kind: str, tmp_path: Path) -> None:
    with cluster(kind, tmp_path) as (server,):
        async with (
            AsyncClient(server.endpoint, timeout_s=1) as client,
            client.lease(2) as lease,
        ):
            server.kill()
            # Timers of one loop run in order, however late.
            expired = asyncio.create_task(asyncio.sleep(lease.ttl_s + 1))
            await asyncio.wait_for(lease.wait_lost(), 60)
            assert expired.cancel()


async def test_a_lock_admits_one_at_a_time_with_growing_tokens(client: AsyncClient) -> None:
    inside = 0
    tokens: list[int] = []

    async def work() -> None:
        nonlocal inside
        async with client.lock("/locks/x", ttl_s=5) as lock:
            assert lock.is_held
            inside += 1
            assert inside == 1
            tokens.append(lock.fencing_token)
            await client.put("/work", "done")
            inside -= 1

    async with asyncio.timeout(30):
        await asyncio.gather(*(work() for _ in range(6)))
    assert tokens == sorted(set(tokens))
    assert len(tokens) == 6
    assert await client.get_prefix("/locks/x") == ()


async def test_condition_of_a_lost_lock_is_false(client: AsyncClient) -> None:
    async with client.lock("/locks/y", ttl_s=5) as lock:
        assert (await client.txn(when=[lock.held()], then=[Put("/guarded", "1")])).succeeded
        await client.lease_revoke(lock.lease.id)
        assert not (await client.txn(when=[lock.held()], then=[Put("/guarded", "2")])).succeeded
    assert not (await client.txn(when=[lock.held()], then=[Put("/guarded", "3")])).succeeded
    with pytest.raises(RuntimeError, match="not acquired yet"):
        client.lock("/locks/y").held()


async def test_giving_up_leaves_the_queue(client: AsyncClient) -> None:
    async with client.lock("/locks/z"):
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.3):
                async with client.lock("/locks/z"):
                    pytest.fail("two holders")
        assert len(await client.get_prefix("/locks/z")) == 1


async def test_an_election_hands_over(client: AsyncClient) -> None:
    assert await client.leader("/election") is None
    seen: list[bytes] = []

    async def observe() -> None:
        async for leader in client.observe("/election"):
            seen.append(leader.value)  # noqa: PERF401 (others look on while it grows)

    observing = asyncio.create_task(observe())

    async def second() -> bytes:
        async with client.campaign("/election", "node2") as leadership:
            leader = await client.leader("/election")
            assert leader is not None
            assert leader.create_revision == leadership.fencing_token
            await wait_until(lambda: b"node2" in seen, what="node2 observed")
            return leader.value

    async with client.campaign("/election", "node1") as leadership:
        waiting = asyncio.create_task(second())
        await wait_until(lambda: b"node1" in seen, what="node1 observed")
        await leadership.proclaim("node1, busy")
        await wait_until(lambda: b"node1, busy" in seen, what="proclamation observed")
        assert not waiting.done()
    assert await asyncio.wait_for(waiting, 10) == b"node2"
    with pytest.raises(LeaseLost):
        await leadership.proclaim("still me")
    observing.cancel()
    assert seen == [b"node1", b"node1, busy", b"node2"]


@pytest.mark.slow
async def test_waiters_survive_compaction_and_restart(kind: str, tmp_path: Path) -> None:
    with cluster(kind, tmp_path) as (server,):
        async with AsyncClient(server.endpoint) as holder, AsyncClient(server.endpoint) as waiter:
            seen: list[bytes] = []
            queued: set[asyncio.Task[bool]] = set()

            async def observe() -> None:
                async for leader in waiter.observe("/office"):
                    seen.append(leader.value)  # noqa: PERF401 (others look on while it grows)

            async def hold(what: Lock | Leadership) -> bool:
                async with what:
                    return what.is_held

            observing = asyncio.create_task(observe())
            async with holder.lock("/door", ttl_s=60), holder.campaign("/office", "1", ttl_s=60):
                queued.add(asyncio.create_task(hold(waiter.lock("/door", ttl_s=60))))
                queued.add(asyncio.create_task(hold(waiter.campaign("/office", "2", ttl_s=60))))
                await wait_until(lambda: seen == [b"1"])
                for prefix in ("/door/", "/office/"):
                    await wait_until(lambda prefix=prefix: _has(holder, prefix, 2))
                for _ in range(5):
                    last = await holder.put("/elsewhere", "1")
                await holder.compact(last.header.revision)
                server.kill()
                server.launch()
                server.wait_healthy()
                assert not any(each.done() for each in queued)
            async with asyncio.timeout(20):
                assert await asyncio.gather(*queued) == [True, True]
            async with holder.campaign("/office", "3"):
                await wait_until(lambda: seen[-1] == b"3")
            observing.cancel()


async def _has(client: AsyncClient, prefix: str, count: int) -> bool:
    return len(await client.get_prefix(prefix)) == count


@pytest.mark.slow
async def test_waiter_that_loses_its_lease_queues_again(client: AsyncClient) -> None:
    async with client.lock("/anew") as first:
        second = client.lock("/anew")
        waiting = asyncio.create_task(second.__aenter__())
        await wait_until(lambda: _has(client, "/anew/", 2))
        lost = second.lease.id
        await client.lease_revoke(lost)
        await wait_until(lambda: second.lease.id not in (0, lost), 20)
        await wait_until(lambda: _has(client, "/anew/", 2))
        assert first.is_held
    await asyncio.wait_for(waiting, 10)
    assert second.is_held
    await second.__aexit__(None, None, None)


SUSPENDED = """
import asyncio, os, signal, sys
from kvstore.client import AsyncClient, LeaseLost

async def main():
    async with AsyncClient(sys.argv[1]) as client:
        async with client.lock("/suspended", ttl_s=2) as lock:
            print("held", lock.is_held and not lock.lease.is_lost, flush=True)
            os.kill(os.getpid(), signal.SIGSTOP)
            print("held", lock.is_held or not lock.lease.is_lost, flush=True)
            try:
                lock.check()
            except LeaseLost as error:
                print(error, flush=True)
            await asyncio.wait_for(lock.lease.wait_lost(), 5)
            await asyncio.sleep(1)
            print("held", lock.is_held or not lock.lease.is_lost, flush=True)

asyncio.run(main())
"""


@pytest.mark.slow
async def test_suspended_process_detects_its_lost_lease_at_once(client: AsyncClient) -> None:
    endpoint = client.connection.endpoints[0].text
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", SUSPENDED, endpoint, stdout=subprocess.PIPE
    )
    assert process.stdout is not None
    try:
        async with asyncio.timeout(40):
            assert await process.stdout.readline() == b"held True\n"
            await wait_until(lambda: _has(client, "/suspended/", 0), 20)  # the lease has run out
            process.send_signal(signal.SIGCONT)
            assert await process.stdout.readline() == b"held False\n"
            assert b"was not renewed within 2 s" in await process.stdout.readline()
            assert await process.stdout.readline() == b"held False\n"
            assert await process.wait() == 0
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()


class LateAnswers:
    """A connection on which every renewal is answered when a test lets it be."""

    def __init__(self) -> None:
        self.asked = asyncio.Event()
        self.answer = asyncio.Event()

    async def call(self, rpc: Any, request: Any, **options: Any) -> Any:
        if rpc is rpcs.LEASE_GRANT:
            return pb.LeaseGrantResponse(ID=request.ID, TTL=request.TTL)
        if rpc is rpcs.LEASE_KEEP_ALIVE:
            self.asked.set()
            await self.answer.wait()
            return pb.LeaseKeepAliveResponse(ID=request.ID, TTL=100)
        return pb.LeaseRevokeResponse()


async def test_late_renewal_does_not_restore_a_lost_lease() -> None:
    connection = LateAnswers()
    calls = LeaseCalls()
    calls.connection = cast(Connection, connection)
    async with Lease(calls, 1) as lease:
        await connection.asked.wait()
        assert not lease.is_lost
        await wait_until(lambda: lease.is_lost, 3)
        connection.answer.set()
        await asyncio.wait_for(lease.wait_lost(), 3)
        assert lease.is_lost
        with pytest.raises(LeaseLost, match="not renewed within 1 s"):
            lease.check()


@pytest.mark.slow
async def test_a_lease_is_kept_while_each_answer_takes_over_a_third_of_its_ttl() -> None:
    class SlowAnswers:
        renewals = 0

        async def call(self, rpc, request, **options):
            if isinstance(request, pb.LeaseRevokeRequest):
                return pb.LeaseRevokeResponse()
            await asyncio.sleep(0.36 * ttl_s)
            if isinstance(request, pb.LeaseGrantRequest):
                return pb.LeaseGrantResponse(ID=request.ID, TTL=ttl_s)
            self.renewals += 1
            return pb.LeaseKeepAliveResponse(ID=request.ID, TTL=ttl_s)

    ttl_s = 6
    calls = LeaseCalls()
    calls.connection = connection = SlowAnswers()
    async with Lease(calls, ttl_s) as lease:
        await wait_until(lambda: connection.renewals == 2 or lease.is_lost, 30)
        lease.check()
