"""The time to live of a directory removes its keys, and no others."""

import asyncio
import contextlib
import json

import etcd
import httpx
import pytest

from kvstore.client import PermissionType, rpcs
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.command_pb2 import Command
from kvstore.v2.leases import new_directory_lease
from kvstore.v2http.expiry import remove_directories
from kvstore.v2http.request import Request
from tests.kvstore.auth.member import as_user, member_with_users
from tests.kvstore.cli.kvctl.running import kvctl
from tests.kvstore.rpc.member import b64, post, running_member
from tests.waiting import wait_until

LONG = 900
"""A time to live that ends only by ``pass_time``."""


class Member:
    """A member in this process, and an HTTP client."""

    def __init__(self, server, http):
        self.server, self.http = server, http

    async def put(self, *paths, **options):
        for path in paths:
            response = await self.http.put(f"/v2/keys/{path}", **options)
            assert response.is_success, response.text

    async def keys(self):
        found = await post(self.http, "/v3/kv/range", {"key": b64("/"), "range_end": b64("0")})
        return [each["key"] for each in found.get("kvs", ())]


async def pass_time(server, seconds):
    """Move all deadlines, and wait until the expired leases are revoked."""
    server.leases._postpone(-seconds)
    await wait_until(lambda: not server.leases._expired(), 60, "the revocation")


@pytest.fixture
async def member(tmp_path):
    async with (
        running_member(tmp_path, "--enable-v2") as (server, address),
        httpx.AsyncClient(base_url=f"http://{address}", timeout=60) as http,
    ):
        yield Member(server, http)


@pytest.mark.slow
async def test_watchers_get_one_event_for_each_expired_directory(member):
    await member.put(f"d?dir=true&ttl={LONG}", "d/a", f"d/e/f?ttl={9 * LONG}", "d/_h", "d-x", "d0")
    await member.put(f"empty?dir=true&ttl={2 * LONG}", f"gone?dir=true&ttl={9 * LONG}", "gone/a")
    async with member.http.stream("GET", "/v2/keys?wait=true&recursive=true&stream=true") as watch:
        lines = watch.aiter_lines()

        async def next_event():
            event = json.loads(await anext(lines))
            return event["action"], event["node"]["key"]

        await member.put(f"d?refresh=true&ttl={LONG}")
        await member.http.delete("/v2/keys/gone?recursive=true")
        assert await next_event() == ("delete", "/gone")
        for key in ("/d", "/empty"):
            await pass_time(member.server, LONG)
            assert await next_event() == ("expire", key)
    assert await member.keys() == [b64("/d-x"), b64("/d0")]


@pytest.mark.slow_variants
@pytest.mark.parametrize("change", [f"refresh=true&ttl={LONG}", f"ttl={2 * LONG}", "ttl="])
async def test_a_refresh_or_a_new_time_to_live_keeps_the_keys(member, change):
    await member.put(f"d?dir=true&ttl={LONG}", "d/a", f"other?ttl={LONG}")
    await pass_time(member.server, LONG * 0.6)
    await member.put(f"d?dir=true&prevExist=true&{change}")
    await pass_time(member.server, LONG * 0.6)
    assert await member.keys() == [b64("/d/"), b64("/d/a")]


async def test_a_new_time_to_live_fails_if_the_directory_expires_meanwhile(member, monkeypatch):
    await member.put(f"d?dir=true&ttl={LONG}", "d/a")
    invoke = Request.invoke

    async def expire_before_the_grant(self, request):
        if isinstance(request, pb.LeaseGrantRequest):
            await pass_time(member.server, LONG)
        return await invoke(self, request)

    monkeypatch.setattr(Request, "invoke", expire_before_the_grant)
    response = await member.http.put(f"/v2/keys/d?dir=true&prevExist=true&ttl={2 * LONG}")
    assert response.json().get("errorCode") == 100
    assert await member.keys() == []


async def refresh(member, name, *, is_update=False):
    query = f"refresh=true&ttl={LONG}" + "&prevExist=true" * is_update
    answer = (await member.http.put(f"/v2/keys/{name}?{query}")).json()
    assert answer.get("errorCode") in (None, 102)
    return "node" in answer


async def setdir(member, name, *, is_update=False):
    words = "updatedir" if is_update else "setdir", name, f"--ttl={LONG}"
    variables = {"ETCDCTL_API": "2", "ETCDCTL_ENDPOINTS": str(member.http.base_url)}
    done = await asyncio.to_thread(kvctl, words, variables)
    assert done.status == 0 or (b"102: Not a file" in done.stderr and b"updatedir" in done.stderr)
    return done.status == 0


@pytest.mark.parametrize("set_ttl", [refresh, setdir])
async def test_only_an_update_makes_permanent_keys_expire(member, set_ttl):
    await member.put("implicit/_hidden", "made?dir=true", "made/sub?dir=true", "updated/a")
    await member.put("empty?dir=true", f"temporary?dir=true&ttl={9 * LONG}", "temporary/a")
    names = "implicit", "made", "updated", "empty", "temporary"
    assert [name for name in names if await set_ttl(member, name)] == ["empty", "temporary"]
    assert await set_ttl(member, "updated", is_update=True)
    await pass_time(member.server, LONG)
    assert await member.keys() == [b64("/implicit/_hidden"), b64("/made/"), b64("/made/sub/")]


async def test_a_refresh_fails_if_the_directory_gets_a_key_meanwhile(member, monkeypatch):
    await member.put("d?dir=true")
    invoke = Request.invoke

    async def write_before_the_grant(self, request):
        if isinstance(request, pb.LeaseGrantRequest):
            await member.put("d/a")
        return await invoke(self, request)

    monkeypatch.setattr(Request, "invoke", write_before_the_grant)
    assert not await refresh(member, "d")
    assert not list(member.server.machine.lessor.leases())


@pytest.mark.parametrize("lease", [7, 2**63 - 1])
async def test_the_lease_of_a_v3_client_removes_only_its_own_keys(member, lease):
    await post(member.http, "/v3/lease/grant", {"ID": lease, "TTL": LONG})
    await post(member.http, "/v3/kv/put", {"key": b64("/d/"), "lease": lease})
    await member.put("d/a")
    assert not await refresh(member, "d")
    assert not await setdir(member, "d")
    await pass_time(member.server, LONG)
    assert await member.keys() == [b64("/d/a")]


async def test_the_proposal_of_a_deposed_leader_does_not_remove_a_refreshed_directory(member):
    await member.put(f"d?dir=true&ttl={LONG}", "d/a")
    machine, delayed = member.server.machine, []

    async def delay(command):
        delayed.append(command)

    await remove_directories(machine, delay, [lease for lease, _ in machine.lessor.leases()])
    (command,) = delayed
    assert Command.FromString(command).HasField("txn")
    await member.put(f"d?refresh=true&ttl={LONG}")
    await member.server.node.propose(command)
    assert await member.keys() == [b64("/d/"), b64("/d/a")]


async def test_a_time_to_live_removes_only_keys_that_its_user_may_delete(tmp_path):
    async with (
        member_with_users(tmp_path, "--enable-v2") as (server, address),
        as_user(address, "root") as root,
        as_user(address, "ann") as ann,
        httpx.AsyncClient(base_url=f"http://{address}", timeout=60) as http,
    ):
        await root.role_grant_permission("some", PermissionType.READWRITE, "/ann", prefix=True)
        await root.role_grant_permission("some", PermissionType.READWRITE, "/bob/")
        await root.put("/bob/a", "")
        own = (f"ann?dir=true&ttl={LONG}", "ann/a")
        await Member(server, http).put(*own, auth=("ann", "ann's"))
        grant = pb.LeaseGrantRequest(ID=new_directory_lease(), TTL=LONG)
        await ann.connection.call(rpcs.LEASE_GRANT, grant)
        await ann.put("/bob/", "", lease=grant.ID)
        await pass_time(server, LONG)
        left = {key: await root.get(key) for key in ("/ann/", "/ann/a", "/bob/", "/bob/a")}
        assert [key for key in left if left[key]] == ["/bob/a"]


def run_job(client):
    """Make the v2 calls of a job of PyTorch's rendezvous "etcd". Return the job's version."""
    job = "/torchelastic/p2p/run_nightly"
    state, counter = f"{job}/rdzv/active_version", f"{job}/rdzv/version_counter"
    for path, ttl in (("/torchelastic/p2p/", None), (f"{job}/", LONG), (f"{job}/rdzv", None)):
        with contextlib.suppress(etcd.EtcdAlreadyExist):
            client.write(path, None, dir=True, prevExist=False, ttl=ttl)
    client.refresh(f"{job}/", ttl=LONG)
    with contextlib.suppress(etcd.EtcdAlreadyExist):
        client.write(counter, "0", prevExist=False)
    client.write(state, "setup", prevExist=False, ttl=LONG // 2)
    version = client.get(counter)
    version.value = str(int(version.value) + 1)
    client.update(version)
    client.write(f"{job}/rdzv/v_{version.value}", None, dir=True, prevExist=False)
    client.set(f"{job}/rdzv/v_{version.value}/rank_0", None, ttl=LONG // 2)
    client.test_and_set(state, "final", "setup")
    client.test_and_set(state, "closed", "final")
    return version.value


@pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::FutureWarning")
async def test_a_rendezvous_can_reuse_the_id_of_a_job_that_has_expired(member):
    client = etcd.Client(port=member.http.base_url.port)
    try:
        assert await asyncio.to_thread(run_job, client) == "1"
        with pytest.raises(etcd.EtcdAlreadyExist):
            await asyncio.to_thread(run_job, client)
        await pass_time(member.server, LONG)
        assert await asyncio.to_thread(run_job, client) == "1"
    finally:
        client.http.clear()
