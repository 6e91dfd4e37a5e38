"""The v2 API on v3 data: shared keys, watches, permissions and limits."""

from __future__ import annotations

import asyncio
import json
import threading
from collections.abc import AsyncIterator
from pathlib import Path

import bcrypt
import httpx
import pytest

from kvstore.client import PermissionType
from tests.kvstore.auth.member import as_user, member_with_users
from tests.kvstore.rpc.member import b64, post, running_member
from tests.waiting import wait_until


@pytest.fixture
async def client(tmp_path: Path) -> AsyncIterator[httpx.AsyncClient]:
    async with (
        running_member(tmp_path, "--enable-v2") as (_, address),
        httpx.AsyncClient(base_url=f"http://{address}", timeout=30) as client,
    ):
        yield client


async def test_keys_are_those_of_v3(client: httpx.AsyncClient) -> None:
    value = "ä% " * 20_000
    await client.put("/v2/keys/a/b%00c", data={"value": value})
    found = await post(client, "/v3/kv/range", {"key": b64("/a/b\0c")})
    assert found["kvs"][0]["value"] == b64(value)
    for key in ("/a", "/deep" * 2000):
        await post(client, "/v3/kv/put", {"key": b64(key)})
    response = await client.get("/v2/keys?recursive=true")
    nodes = [(node["key"], "dir" in node) for node in response.json()["node"]["nodes"]]
    assert nodes == [("/a", False), ("/a", True), ("/deep", True)]
    assert response.headers["x-etcd-index"] == "4"


async def test_watch(client: httpx.AsyncClient) -> None:
    async with client.stream("GET", "/v2/keys/d?wait=true&recursive=true&stream=true") as watch:
        for path in ("d/t?ttl=99", "d/t?ttl=99&refresh=true", "d-x", "d/_h", "d/e/1", "d/e/2"):
            assert (await client.put(f"/v2/keys/{path}")).is_success
        await client.delete("/v2/keys/d/e?recursive=true")
        await client.delete("/v2/keys/d/t")
        lines = watch.aiter_lines()
        for expected in ("set /d/t", "set /d/e/1", "set /d/e/2", "delete /d/e", "delete /d/t"):
            event = json.loads(await anext(lines))
            assert f"{event['action']} {event['node']['key']}" == expected
    old = "/v2/keys/d/e/2?wait=true&waitIndex=1"
    assert (await client.get(old)).json()["node"]["modifiedIndex"] == 6
    await post(client, "/v3/kv/compaction", {"revision": 7})
    assert (await client.get(old)).json()["errorCode"] == 401

    async def no_streams() -> bool:
        return "mvcc_watch_stream_total 0" in (await client.get("/metrics")).text

    await wait_until(no_streams)


async def test_concurrent_keys_in_order(client: httpx.AsyncClient) -> None:
    await asyncio.gather(*(client.post("/v2/keys/q") for _ in range(12)))
    nodes = (await client.get("/v2/keys/q")).json()["node"]["nodes"]
    assert [node["createdIndex"] for node in nodes] == list(range(2, 14))


async def test_refused_requests_change_nothing(client: httpx.AsyncClient) -> None:
    for path, arguments, cause in (
        ("a/" * 200, {}, "120 levels"),
        ("a", {"json": {"value": 1}}, "content type"),
        ("a", {"content": "&" * 1000}, "100 fields"),
        ("a", {"content": "value=" + "x" * 2**21}, "too large"),
        (f"a?ttl={2**62}", {}, "too large lease TTL"),
        (f"a?prevIndex={2**63}", {}, "prevIndex"),
        ("a?ttl=99&prevExist=true", {}, "/a"),
    ):
        response = await client.put(f"/v2/keys/{path}", **arguments)
        assert response.is_client_error and cause in response.json()["cause"]
    assert (await client.patch("/v2/keys/a")).status_code == 405
    assert (await client.post("/v2/members", json={"peerURLs": 1})).status_code == 400
    leases = await post(client, "/v3/lease/leases", {})
    assert "leases" not in leases and leases["header"]["revision"] == "1"


async def test_permissions_are_those_of_v3(tmp_path: Path) -> None:
    async with (
        member_with_users(tmp_path, "--enable-v2") as (_, address),
        as_user(address, "root") as root,
        httpx.AsyncClient(base_url=f"http://{address}/v2/", timeout=30) as client,
    ):
        await root.role_grant_permission("some", PermissionType.READWRITE, "/ann", prefix=True)
        ann = ("ann", "ann's")
        assert (await client.put("keys/ann/a?ttl=99", auth=ann)).status_code == 201
        assert (await client.get("keys/ann/a?wait=true&waitIndex=1", auth=ann)).json()["node"]
        for user in (None, ("root", "wrong"), ann):
            for line in ("GET keys", "GET keys/b?wait=true", "PUT keys/b", "DELETE members/1"):
                assert (await client.request(*line.split(), auth=user)).status_code == 401, line
        await root.user_change_password("ann", "another")
        assert (await client.get("keys/ann/a", auth=ann)).status_code == 401


async def test_a_remembered_password_waits_for_a_wrong_guess(tmp_path: Path, monkeypatch) -> None:
    began, may_end = threading.Event(), threading.Event()
    async with (
        member_with_users(tmp_path, "--enable-v2") as (_, address),
        httpx.AsyncClient(base_url=f"http://{address}/v2/", timeout=30) as client,
    ):
        assert (await client.get("keys", auth=("root", "root's"))).status_code == 200
        monkeypatch.setattr(bcrypt, "checkpw", lambda *_: began.set() or not may_end.wait(30))
        wrong = asyncio.create_task(client.get("keys", auth=("root", "wrong")))
        await asyncio.to_thread(began.wait, 30)
        right = asyncio.create_task(client.get("keys", auth=("root", "root's")))
        answered, _ = await asyncio.wait([right], timeout=0.3)
        may_end.set()
        assert [(await each).status_code for each in (wrong, right)] == [401, 200]
        assert not answered


async def test_disabled(tmp_path: Path) -> None:
    async with (
        running_member(tmp_path, "--enable-v2=false") as (_, address),
        httpx.AsyncClient() as client,
    ):
        assert (await client.put(f"http://{address}/v2/keys/a")).status_code == 404
