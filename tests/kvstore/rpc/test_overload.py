"""What clients see of a member whose queue is full. Nothing is applied while a test holds it."""

import asyncio
import contextlib
import time
from concurrent.futures import Future
from types import SimpleNamespace

import grpc
import httpx
import pytest

from consensus.errors import NotLeader, OutcomeUnknown, ProposalDropped, QueueFull
from consensus.problems import Code
from kvstore.client import AsyncClient
from kvstore.client.txn import Delete
from kvstore.errors import TIMEOUT, TOO_MANY_REQUESTS, EtcdError
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb import v3lockpb_pb2 as lock_pb
from kvstore.pb.command_pb2 import Command
from kvstore.rpc import overload
from tests.kvstore.grpc_api import Api
from tests.kvstore.rpc.member import b64, running_member
from tests.waiting import wait_until

SIMPLE_PUT = pb.PutRequest(key=b"k")
OTHER_PUT = pb.PutRequest(key=b"k", prev_kv=True)
both_paths = pytest.mark.parametrize("put", [SIMPLE_PUT, OTHER_PUT], ids=["shortcut", "handler"])


@pytest.fixture
async def member(tmp_path):
    async with (
        running_member(tmp_path, "--enable-v2") as (server, address),
        Api(address) as api,
        httpx.AsyncClient(
            base_url=f"http://{address}", timeout=30, trust_env=False, verify=False
        ) as http,
    ):
        await api.count(b"k")
        yield SimpleNamespace(server=server, address=address, api=api, http=http)


@contextlib.asynccontextmanager
async def full_window(server):
    """Keep the machine from applying, and fill the log; yield a function that counts the queue."""
    node, released, apply_steps = server.node, Future(), server.machine.apply_steps

    def held_steps(entries):
        while not released.done():
            yield released
        return (yield from apply_steps(entries))

    server.machine.apply_steps = held_steps
    filler, tasks = Command(put={"key": b"filler"}).SerializeToString(), []
    while not server.context.must_wait():
        tasks.append(asyncio.create_task(node.propose(filler, 60)))
        await asyncio.sleep(0)
    await wait_until(lambda: bool(node.unapplied()) and not node._proposals.window.sent)
    try:
        yield lambda: len(node._proposals.flow.waiting)
    finally:
        released.set_result(None)
        await asyncio.gather(*tasks)


async def status_of(member, request, timeout_s):
    with pytest.raises(grpc.aio.AioRpcError) as raised:
        await member.api.call("KV/Put", request, pb.PutResponse, timeout_s)
    return raised.value.code(), raised.value.details()


@pytest.fixture
def wide_margin(monkeypatch):
    """A busy host needs more time for a response."""
    monkeypatch.setattr(overload, "MARGIN_SHARE", 0.93)


@both_paths
async def test_a_write_is_rejected_before_its_deadline(member, wide_margin, put):
    async with full_window(member.server):
        status = await status_of(member, put, 5)
        assert (await member.http.get("/livez")).status_code == 200
    assert status == (grpc.StatusCode.RESOURCE_EXHAUSTED, "etcdserver: too many requests")
    assert await member.api.count(b"k") == 0
    assert Code.OVERLOADED in [each.code for each in member.server.node.status().problems]
    assert (await member.http.get("/health")).json()["health"] == "true"
    metrics = (await member.http.get("/metrics")).text.splitlines()
    assert "raftyard_proposals_rejected_total 1.0" in metrics  # it has not queued again
    assert "etcd_server_proposals_failed_total 1.0" in metrics
    assert "raftyard_commands_waiting 0.0" in metrics
    assert f"raftyard_window_commands {member.server.node.status().window}.0" in metrics


async def test_the_gateway_and_v2_report_too_many_requests(member, wide_margin):
    async with full_window(member.server):
        deadline = {"Grpc-Timeout": "5S"}
        gateway = await member.http.post("/v3/kv/put", json={"key": b64("k")}, headers=deadline)
        member.server.context.request_timeout_s = 0.1
        v2 = await member.http.put("/v2/keys/k", data={"value": "v"})
    assert (gateway.status_code, gateway.json()["error"]) == (429, TOO_MANY_REQUESTS.message)
    assert (v2.json()["errorCode"], v2.json()["cause"]) == (300, TOO_MANY_REQUESTS.message)


async def test_a_revocation_overtakes_the_queue(member):
    await member.api.grant(600, 1)
    async with full_window(member.server) as queued:
        before = queued()
        put = asyncio.create_task(member.api.put(b"k", lease=1))
        await wait_until(lambda: queued() > before)
        logged, revoke = member.server.node.unapplied()[-1].last_index, pb.LeaseRevokeRequest(ID=1)
        revoking = asyncio.create_task(
            member.api.call("Lease/LeaseRevoke", revoke, pb.LeaseRevokeResponse)
        )
        await wait_until(lambda: member.server.node.unapplied()[-1].last_index > logged)
    await revoking
    with pytest.raises(grpc.aio.AioRpcError, match="lease not found"):
        await put


@pytest.mark.parametrize("repeatable", [False, True])
async def test_the_client_does_not_repeat_a_rejected_write(member, monkeypatch, repeatable):
    attempts = []

    async def reject(command, *_, **__):
        attempts.append(command)
        raise QueueFull("full")

    monkeypatch.setattr(member.server.node, "propose", reject)
    async with AsyncClient([member.address] * 2, timeout_s=60) as client:
        with pytest.raises(EtcdError) as raised:
            await client.txn(then=[Delete("k")], repeatable=repeatable)
    assert (type(raised.value), raised.value.status) == (EtcdError, TOO_MANY_REQUESTS)
    assert len(attempts) == 1


@both_paths
async def test_a_canceled_write_leaves_the_queue_and_its_neighbours_stay(member, put):
    async with full_window(member.server) as queued:
        before = queued()
        requests = [pb.PutRequest(key=b"k%d" % n, prev_kv=put.prev_kv) for n in range(10)]
        calls = [
            asyncio.create_task(member.api.call("KV/Put", each, pb.PutResponse, 60))
            for each in requests
        ]
        await wait_until(lambda: queued() == before + 10)
        for call in calls[::2]:
            call.cancel()
        await wait_until(lambda: queued() == before + 5)
    await asyncio.gather(*calls[1::2])
    assert [await member.api.count(each.key) for each in requests] == [0, 1] * 5


@pytest.mark.parametrize("version", ["v2", "v3"])
async def test_the_write_of_a_disconnected_http_client_leaves_the_queue(member, version):
    async with full_window(member.server) as queued:
        before = queued()
        call = asyncio.create_task(
            member.http.put("/v2/keys/k", data={"value": "v"})
            if version == "v2"
            else member.http.post("/v3/kv/put", json={"key": b64("/k")})
        )
        await wait_until(lambda: queued() == before + 1)
        call.cancel()
        await wait_until(lambda: queued() == before, 5)
    assert await member.api.count(b"/k") == 0
    assert member.server.context.proposals_failed == 0


@both_paths
async def test_an_unknown_outcome_at_the_shorter_timeout_awaits_the_deadline(
    member, monkeypatch, wide_margin, put
):
    async def propose(_, timeout_s, **__):
        await asyncio.sleep(timeout_s)
        raise OutcomeUnknown("not applied yet")

    async def propose_batch(commands, timeout_s):
        return await asyncio.gather(propose(commands, timeout_s), return_exceptions=True)

    monkeypatch.setattr(member.server.context, "must_wait", lambda *_: True)
    monkeypatch.setattr(member.server.node, "propose", propose)
    monkeypatch.setattr(member.server.node, "propose_batch", propose_batch)
    began_s = time.monotonic()
    assert (await status_of(member, put, 0.3))[0] == grpc.StatusCode.DEADLINE_EXCEEDED
    assert time.monotonic() - began_s > 0.25


def test_other_errors_keep_the_messages_of_etcd():
    long_ago_s, no_leader = time.monotonic() - 100, NotLeader(None)
    assert overload.reported_error(ProposalDropped(), long_ago_s, 7, 7).status == TIMEOUT
    assert overload.reported_error(no_leader, long_ago_s, 7, 7) is no_leader
    assert overload.reported_error(no_leader, long_ago_s, 1000, 2000) is no_leader
    assert overload.timeout_before(float("inf"), 7) == 7


def test_a_longer_deadline_leaves_more_time_for_the_rejection(monkeypatch):
    monkeypatch.setattr(overload, "time", SimpleNamespace(monotonic=lambda: 0))
    timeouts_s = [overload.timeout_before(ends_s, 7) for ends_s in (1, 5, 7, 10)]
    assert timeouts_s == pytest.approx([0.9, 4.5, 6.3, 7], abs=2 * overload.STEP_S)


async def test_a_canceled_lock_call_removes_its_entry_despite_rejections(member, monkeypatch):
    async def lock(lease):
        await member.api.grant(600, lease)
        request = lock_pb.LockRequest(name=b"l", lease=lease)
        await member.api.call("/v3lockpb.Lock/Lock", request, lock_pb.LockResponse, 60)

    async def has_entries(number):
        return await member.api.count(b"l/2") == number

    async def reject_once(*_, **__):
        monkeypatch.undo()
        raise QueueFull("full")

    await lock(1)
    waiting = asyncio.create_task(lock(2))
    await wait_until(lambda: has_entries(1))
    monkeypatch.setattr(member.server.node, "propose", reject_once)
    waiting.cancel()
    await wait_until(lambda: has_entries(0))
