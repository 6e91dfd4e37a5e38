"""Calls that a shortcut takes have the responses of their handlers."""

import asyncio
import random

import grpc
import pytest

from consensus.errors import NotLeader, OutcomeUnknown
from kvstore.http2.connection import Http2Connection
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.rpc.batches import CallBatches
from tests.kvstore.apply.random_puts import UPDATE, mutated, random_command, unusual
from tests.kvstore.grpc_api import Api
from tests.kvstore.rpc.member import running_member
from tests.waiting import wait_until


@pytest.fixture
async def api(member):
    async with Api(member[1].base_url.netloc.decode()) as api:
        yield api


@pytest.fixture
def batched(monkeypatch):
    """The items that shortcuts have taken."""
    items, add = [], CallBatches.add
    monkeypatch.setattr(
        CallBatches, "add", lambda self, item, call: (items.append(item), add(self, item, call))
    )
    return items


async def raw(api, name, request, timeout_s=10):
    try:
        return await api.channel.unary_unary(f"/etcdserverpb.KV/{name}")(request, timeout=timeout_s)
    except grpc.aio.AioRpcError as error:
        return error.code(), error.details()


def random_requests(prng):
    keys = [b"k", bytes(127), bytes(128)]
    for _ in range(200):
        command = random_command(prng, keys)
        kind = command.WhichOneof("request")
        write = kind.title().replace("_", ""), getattr(command, kind)
        for name, request in (write, ("Range", pb.RangeRequest(key=prng.choice([b"", *keys])))):
            data = unusual(prng, request) if prng.random() < 0.1 else request.SerializeToString()
            yield name, mutated(prng, data) if prng.random() < 0.2 else data


@pytest.mark.slow_variants
@pytest.mark.parametrize("flag", ["--max-request-bytes=300", "--max-txn-ops=1"])
async def test_responses_equal_those_of_the_handlers(tmp_path, batched, flag):
    async def run(name, *flags):
        async with (
            running_member(tmp_path / name, flag, *flags) as (server, address),
            Api(address) as api,
        ):
            server.context.complete_header = lambda header: setattr(header, "member_id", 7)
            server.context.header = lambda: pb.ResponseHeader(
                member_id=7, revision=server.machine.store.current_revision
            )
            await api.grant(600, 1)
            responses = [await raw(api, *each) for each in random_requests(random.Random(1))]
            return responses, server.machine.store.operations

    expected = await run("handlers", "--metrics=extensive")
    assert not batched
    assert await run("shortcuts") == expected
    assert len(batched) > 100


async def test_an_update_of_kubernetes_takes_the_shortcut(api, batched):
    await raw(api, "Txn", UPDATE.txn.SerializeToString())
    assert batched == [UPDATE.SerializeToString()]


async def test_invalid_and_unusual_writes_are_left_to_the_handlers(api, batched):
    compare, put = [{"key": b"k"}], [{"request_put": {"key": b"k"}}]
    txns = [
        {"success": put},
        {"compare": [{}], "success": put},
        {"compare": compare, "success": [{}]},
        {"compare": compare, "success": put, "failure": put},
        {"compare": compare, "success": put, "failure": [{"request_range": {}}]},
    ]
    for txn in txns:
        await raw(api, "Txn", pb.TxnRequest(**txn).SerializeToString())
    for fields in {"value": b"v"}, {"key": b"k", "ignore_value": True}:
        await raw(api, "Put", pb.PutRequest(**fields).SerializeToString())
    # An empty value, a lease of 0, padded numbers, an unknown field, and a lease beyond 64 bits.
    for encoded in "0a016b1200", "0a016b1800", "0a81006b", "0a016b188000", "0a016b7801":
        assert isinstance(await raw(api, "Put", bytes.fromhex(encoded)), bytes)
    await raw(api, "Put", bytes.fromhex("0a016b18" + "ff" * 9 + "7f"))
    assert not batched


async def test_concurrent_calls_get_their_own_responses(api, member, batched):
    keys = [b"%d" % number for number in range(100)]
    revisions = await asyncio.gather(*(api.put(key, key) for key in keys))
    reads = (api.call("KV/Range", pb.RangeRequest(key=key), pb.RangeResponse) for key in keys)
    responses = await asyncio.gather(*reads)
    found = [(each.kvs[0].value, each.kvs[0].mod_revision) for each in responses]
    assert found == list(zip(keys, revisions, strict=True))
    assert responses[0].header == member[0].context.header()
    assert len(batched) == 200


@pytest.mark.parametrize(("error", "applied"), [(NotLeader(None), 1), (OutcomeUnknown("lost"), 0)])
async def test_only_a_dropped_put_is_proposed_again(api, member, monkeypatch, error, applied):
    async def fail(commands, _):
        return [error for _ in commands]

    monkeypatch.setattr(member[0].node, "propose_batch", fail)
    outcome = await raw(api, "Put", pb.PutRequest(key=b"k").SerializeToString())
    assert await api.count(b"k") == applied
    assert member[0].context.proposals_failed == 1 - applied
    assert applied or outcome == (grpc.StatusCode.UNAVAILABLE, "etcdserver: request timed out")


@pytest.mark.parametrize(("name", "step"), [("Put", "propose_batch"), ("Range", "read_index")])
async def test_authentication_that_begins_during_a_call(api, member, monkeypatch, name, step):
    user = pb.AuthUserAddRequest(name="root", options={"no_password": True})
    await api.call("Auth/UserAdd", user, pb.AuthUserAddResponse)
    role = pb.AuthUserGrantRoleRequest(user="root", role="root")
    await api.call("Auth/UserGrantRole", role, pb.AuthUserGrantRoleResponse)
    original = getattr(member[0].node, step)

    async def enable_first(*arguments):
        monkeypatch.setattr(member[0].node, step, original)
        await api.call("Auth/AuthEnable", pb.AuthEnableRequest(), pb.AuthEnableResponse)
        return await original(*arguments)

    monkeypatch.setattr(member[0].node, step, enable_first)
    outcome = await raw(api, name, pb.PutRequest(key=b"k").SerializeToString())
    assert outcome == (grpc.StatusCode.INVALID_ARGUMENT, "etcdserver: user name is empty")


async def test_an_expired_call_does_not_disturb_its_batch(api, member, monkeypatch):
    server, resume = member[0], asyncio.Event()
    original = server.node.propose_batch

    async def stalled(*arguments):
        await resume.wait()
        return await original(*arguments)

    await api.put(b"first")
    monkeypatch.setattr(server.node, "propose_batch", stalled)
    request = pb.PutRequest(key=b"k").SerializeToString()
    patient = asyncio.create_task(raw(api, "Put", request))
    assert (await raw(api, "Put", request, 0.2))[0] is grpc.StatusCode.DEADLINE_EXCEEDED
    stats = server.services.grpc._methods["/etcdserverpb.KV/Put"].stats
    await wait_until(lambda: sum(stats.handled.values()) == stats.started - 1)
    resume.set()
    assert pb.PutResponse.FromString(await patient).header.revision > 2
    assert (stats.sent, sum(stats.handled.values())) == (2, stats.started)


async def test_an_expired_read_does_not_use_the_store(api, member, monkeypatch):
    server, resume = member[0], asyncio.Event()
    await api.put(b"k")
    monkeypatch.setattr(server.node, "read_index", lambda _: resume.wait())
    request = pb.RangeRequest(key=b"k").SerializeToString()
    assert (await raw(api, "Range", request, 0.2))[0] is grpc.StatusCode.DEADLINE_EXCEEDED
    stats = server.services.grpc._methods["/etcdserverpb.KV/Range"].stats
    await wait_until(lambda: sum(stats.handled.values()) == stats.started)
    resume.set()
    assert pb.RangeResponse.FromString(await raw(api, "Range", request)).count == 1
    assert server.machine.store.operations.ranges == 1


async def test_renewals_of_many_streams(api, batched):
    async def renew(lease_id):
        request = pb.LeaseKeepAliveRequest(ID=lease_id).SerializeToString()
        call = api.channel.stream_stream("/etcdserverpb.Lease/LeaseKeepAlive")(iter([request]))
        (response,) = [pb.LeaseKeepAliveResponse.FromString(data) async for data in call]
        return response.ID, response.TTL

    ttls_s = {number: 0 if number == 15 else 100 + number for number in range(1, 21)}
    await asyncio.gather(*(api.grant(ttl_s, id) for id, ttl_s in ttls_s.items() if ttl_s))
    assert await asyncio.gather(*map(renew, ttls_s)) == list(ttls_s.items())
    assert batched


async def test_a_watch_is_created_while_its_request_is_read(api, member, monkeypatch):
    call = api.channel.stream_stream("/etcdserverpb.Watch/Watch")()
    request = pb.WatchRequest(create_request={"key": b"k"}).SerializeToString()
    await call.write(request)
    assert pb.WatchResponse.FromString(await call.read()).created
    stats = member[0].services.grpc._methods["/etcdserverpb.Watch/Watch"].stats
    sent, data_received = [], Http2Connection._process_input

    def count_responses(connection):
        before = stats.sent
        data_received(connection)
        sent.append(stats.sent - before)

    monkeypatch.setattr(Http2Connection, "_process_input", count_responses)
    await call.write(request)
    assert pb.WatchResponse.FromString(await call.read()).created
    assert sum(sent) == 1
    call.cancel()
