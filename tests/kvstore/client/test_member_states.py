"""Calls, watches, leases and locks leave a member that cannot serve them."""

import asyncio
import contextlib
import itertools
import secrets
import signal
import socket
import subprocess
import sys

import pytest

from consensus.launcher.ports import free_addresses
from consensus.runtime.net.addresses import split_address
from kvstore.client import (
    AsyncClient,
    Client,
    EndpointsUnavailable,
    EtcdError,
    OutcomeUnknown,
    rpcs,
)
from kvstore.client.lease import now
from kvstore.errors import NO_SPACE, RPC_NOT_SUPPORTED_FOR_LEARNER
from kvstore.pb import etcdserverpb_pb2 as pb
from tests.balancers import HiddenCluster, Relays
from tests.clusters import Cluster, Program
from tests.interop import require_etcd
from tests.kvstore.cli.kvctl.running import clean_environment, kvctl
from tests.kvstore.client.changing import WAIT_S, ChangingCluster
from tests.waiting import wait_until, wait_until_sync

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

PATIENT = {"timeout_s": WAIT_S, "dial_timeout_s": 8}
TTL_S = 60


@pytest.fixture(autouse=True)
def frequent_renewals(monkeypatch):
    monkeypatch.setattr(sys.modules[now.__module__], "RENEWALS_PER_TTL", 2 * TTL_S)


async def until_renewed(lock):
    expires_at = now() + TTL_S
    await wait_until(lambda: lock.lease._expires_at > expires_at or not lock.is_held, WAIT_S)
    lock.check()


async def check_first_in_list(bad, good, **options):
    """Make each kind of call as the first call of a client."""
    key = secrets.token_hex()

    async def watch(client):
        async with client.watch(key, start_revision=1) as events:
            assert (await anext(events)).kv.value == b"1"

    async def lock(client):
        async with client.lock(f"lock/{key}", ttl_s=TTL_S) as held:
            await until_renewed(held)

    async def use(call):
        async with AsyncClient([bad, good], **PATIENT, **options) as client:
            await call(client)

    async with AsyncClient(good, **PATIENT, **options) as direct:
        granted = await direct.lease_grant(600)
        calls = [
            lambda client: client.put(key, "1"),
            lambda client: client.get(key),
            lambda client: client.lease_grant(TTL_S),
            lambda client: client.lease_keepalive(granted.id),
            lambda client: client.member_list(),
            watch,
            lock,
        ]
        await asyncio.wait_for(asyncio.gather(*map(use, calls)), 2 * WAIT_S)
        assert (await direct.get(key)).version == 1


async def check_after_failover(bad, good, **options):
    """Lose the first endpoint of a client that holds a lock and watches."""
    key, (first,) = secrets.token_hex(), free_addresses(1)
    with contextlib.closing(Relays()) as relays:
        relays.add(first, good)
        async with (
            AsyncClient([first, bad, good], **PATIENT, **options) as client,
            client.lock(f"lock/{key}", ttl_s=TTL_S) as lock,
            client.watch(key) as events,
        ):
            relays.close()
            await until_renewed(lock)
            await client.put(key, "1")
            assert (await asyncio.wait_for(anext(events), WAIT_S)).kv.value == b"1"
            assert (await client.txn(when=[lock.held()])).succeeded


async def check(bad, good, **options):
    await asyncio.gather(
        check_first_in_list(bad, good, **options), check_after_failover(bad, good, **options)
    )


@pytest.fixture(params=["kvstore", pytest.param("etcd", marks=pytest.mark.interop)])
def with_learner(request, tmp_path):
    program = Program.kvstore()
    if request.param == "etcd":
        program = Program("etcd", (require_etcd(),))
    with ChangingCluster(program, tmp_path, 1, ["--bcrypt-cost=4"]) as cluster:
        cluster.add_learner(cluster.new_member("learner", *free_addresses(2)))
        yield cluster


async def test_a_learner(with_learner):
    voter, learner = with_learner.endpoints
    await check(learner, voter)
    async with AsyncClient([learner, voter], **PATIENT) as client:
        request = pb.RangeRequest(key=b"a")
        assert [part async for part in client.connection.download(rpcs.RANGE_STREAM, request)]
        await client.user_add("root", "secret")
        await client.role_add("root")
        await client.user_grant_role("root", "root")
        await client.auth_enable()
    root = {"user": "root", "password": "secret"}
    await check(learner, voter, **root)
    async with AsyncClient(learner, **PATIENT, **root) as client:
        with pytest.raises(EtcdError) as refusal:
            await client.put("a", "1")
    assert (refusal.type, refusal.value.status) == (EtcdError, RPC_NOT_SUPPORTED_FOR_LEARNER)


@pytest.mark.interop
def test_a_learner_in_the_list_of_a_command(with_learner):
    voter, learner = with_learner.endpoints
    variables = {"ETCDCTL_ENDPOINTS": f"{learner},{voter}"}
    for words in (["put", "a", "1"], ["get", "a"], ["del", "none"], ["lease", "list"]):
        theirs = subprocess.run(
            [require_etcd("etcdctl"), *words],
            env=clean_environment(variables),
            capture_output=True,
            timeout=WAIT_S,
        )
        ours = kvctl(words, variables)
        assert (ours.status, ours.stdout) == (theirs.returncode, theirs.stdout)
    (dead,) = free_addresses(1)
    with Client([learner, dead], **PATIENT) as client, pytest.raises(EndpointsUnavailable) as error:
        client.put("a", "2")
    assert error.value.failures[learner] == RPC_NOT_SUPPORTED_FOR_LEARNER.message


async def test_a_member_that_waits_for_its_majority(tmp_path):
    def is_listening():
        with socket.socket() as probe:
            return probe.connect_ex(split_address(member.client)) == 0

    starting = Cluster(Program.kvstore(), tmp_path / "starting", 2)
    member = starting.members[0]
    with Cluster(Program.kvstore(), tmp_path, 1) as cluster:
        try:
            starting.launch(member)
            await wait_until(is_listening, WAIT_S)
            await check(member.client, cluster.endpoints[0])
        finally:
            starting.stop()


class Separable(HiddenCluster, ChangingCluster):
    pass


def test_a_member_without_a_leader_that_is_then_removed(tmp_path):
    with Separable(Program.kvstore(), tmp_path) as cluster:
        bad, good = cluster.victim.client, cluster.endpoints[0]
        with cluster.fault("cut off"), Client(bad, **PATIENT) as direct:
            wait_until_sync(lambda: not direct.status().leader, WAIT_S)
            cluster.retry("put", "a", "1", at=good)
            asyncio.run(check(bad, good))
            assert kvctl(["get", "a", "--stream", f"--endpoints={bad},{good}"], {}).status == 0
            listed = kvctl(["member", "list", "--consistency=s", f"--endpoints={bad}"], {})
            assert len(listed.stdout.splitlines()) == 3
            cluster.remove(cluster.victim)
            asyncio.run(check(bad, good))


async def test_a_member_that_stops(tmp_path):
    with Cluster(Program.kvstore(), tmp_path) as cluster:
        async with (
            AsyncClient(cluster.endpoints, **PATIENT) as client,
            client.lock("lock", ttl_s=TTL_S) as lock,
            client.watch("a") as events,
        ):
            stopping = cluster.members[0]
            stopping.process.send_signal(signal.SIGTERM)
            while stopping.running:
                assert await client.get("a") is None
                await asyncio.sleep(0.01)
            await until_renewed(lock)
            await client.put("a", "1")
            assert (await asyncio.wait_for(anext(events), WAIT_S)).kv.value == b"1"


async def test_an_alarm_refuses_writes_on_all_members_and_ends_nothing(tmp_path):
    with Cluster(Program.kvstore(), tmp_path, 2) as cluster:
        async with (
            AsyncClient(cluster.endpoints, **PATIENT) as client,
            client.lock("lock", ttl_s=TTL_S) as lock,
            client.watch("a") as events,
        ):
            member_id = (await client.status()).header.member_id
            alarm = pb.AlarmRequest(action="ACTIVATE", memberID=member_id, alarm="NOSPACE")
            await client.connection.call(rpcs.ALARM, alarm)
            for endpoints in (cluster.endpoints, cluster.endpoints[::-1]):
                async with AsyncClient(endpoints, **PATIENT) as writer:
                    with pytest.raises(EtcdError) as refusal:
                        await writer.put("a", "0")
                assert refusal.value.status == NO_SPACE
            await until_renewed(lock)
            await client.alarm_disarm()
            await client.put("a", "1")
            assert (await asyncio.wait_for(anext(events), WAIT_S)).kv.value == b"1"


async def test_a_lock_and_a_watch_outlast_the_replacement_of_all_members(tmp_path):
    numbers, seen = itertools.count(), []

    async def write():
        while True:
            with contextlib.suppress(OutcomeUnknown):
                return (await client.put(f"key/{next(numbers):06}", "")).header.revision

    async def keep_writing():
        while True:
            await write()
            await asyncio.sleep(0.1)

    async def receive():
        async for event in events:
            seen.append((event.kv.key, event.kv.mod_revision))  # noqa: PERF401 (it never ends)

    def replace_with_learner(member):
        cluster.kill(member, signal.SIGTERM)
        cluster.remove(member)
        cluster.add_learner(member)

    with ChangingCluster(Program.kvstore(), tmp_path, 5) as cluster:
        async with (
            AsyncClient(cluster.endpoints, **PATIENT) as client,
            client.lock("lock", ttl_s=TTL_S) as lock,
            client.watch("key/", prefix=True) as events,
            asyncio.TaskGroup() as tasks,
        ):
            background = [tasks.create_task(keep_writing()), tasks.create_task(receive())]
            # In this order, the learner follows the client's member in its list.
            for learner in (cluster.members[place] for place in (1, 3, 0, 2, 4)):
                await asyncio.to_thread(replace_with_learner, learner)
                await write()
                own = cluster.members[client.connection._current]
                await asyncio.to_thread(cluster.kill, own)
                await until_renewed(lock)
                await write()
                cluster.launch(own)
                await asyncio.to_thread(cluster.promote, learner)
                await asyncio.to_thread(cluster.wait_ready, WAIT_S)
            last = await write()
            await wait_until(lambda: bool(seen) and seen[-1][1] >= last, WAIT_S)
            for task in background:
                task.cancel()
            stored = await client.range("key/", prefix=True, revision=last)
            expected = sorted((kv.key, kv.mod_revision) for kv in stored.kvs)
            assert sorted(each for each in seen if each[1] <= last) == expected
            assert seen == sorted(seen, key=lambda each: each[1])
            assert (await client.txn(when=[lock.held()])).succeeded
