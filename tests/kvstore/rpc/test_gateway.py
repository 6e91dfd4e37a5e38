"""The JSON gateway; expected responses are those of etcd 3.4.23."""

from __future__ import annotations

import asyncio
import base64
import json
import time
from collections.abc import AsyncIterator, Coroutine
from pathlib import Path
from typing import Any, TypeVar

import httpx
import pytest

from tests.kvstore.rpc.member import Member, b64, post, running_member

T = TypeVar("T")

HEADER = {
    "cluster_id": "14841639068965178418",
    "member_id": "10276657743932975437",
    "raft_term": "1",
}


async def test_put_and_range(member: Member) -> None:
    _, client = member
    put = await client.post("/v3/kv/put", content='{"key":"Zm9v","value":"YmFy"}')
    assert json.loads(put.text) == {"header": {**HEADER, "revision": "2"}}
    assert put.text.startswith('{"header":{"cluster_id":"'), "compact, fields in order"
    found = await client.post("/v3/kv/range", content='{"key":"Zm9v"}')
    assert found.json() == {
        "header": {**HEADER, "revision": "2"},
        "kvs": [
            {
                "key": "Zm9v",
                "create_revision": "2",
                "mod_revision": "2",
                "version": "1",
                "value": "YmFy",
            }
        ],
        "count": "1",
    }


async def test_errors_have_the_keys_of_both_gateways(member: Member) -> None:
    _, client = member
    response = await client.post("/v3/kv/range", content='{"key":"Zm9v","revision":99}')
    text = "etcdserver: mvcc: required revision is a future revision"
    assert response.status_code == 400
    assert response.json() == {"error": text, "message": text, "code": 11}
    response = await client.post("/v3/lease/revoke", content='{"ID":"5"}')
    assert response.status_code == 404
    assert response.json()["message"] == "etcdserver: requested lease not found"
    assert response.json()["code"] == 5


@pytest.mark.parametrize(
    "body",
    ["{", "[1]", '{"key":"%%%"}', '{"key":5}', '{"limit":"many"}', '{"key":"YQ=="} trailing'],
)
async def test_malformed_json_is_400_with_a_reason(member: Member, body: str) -> None:
    response = await member[1].post("/v3/kv/range", content=body)
    assert response.status_code == 400
    assert response.json()["code"] == 3
    assert response.json()["message"]


@pytest.mark.parametrize(
    ("path", "body", "text"),
    [
        ("put", {"key": "a:b:c"}, "illegal base64 data at input byte 1"),
        (
            "txn",
            {
                "compare": [{"key": "YQ==", "result": "NOTEQUAL", "target": "VERSION"}],
                "success": [{"request_put": {"key": "YQ=="}}],
            },
            'unknown value "NOTEQUAL" for enum etcdserverpb.Compare_CompareResult',
        ),
        (
            "txn",
            {"success": [{"requestPut": {"key": "YQ==", "value": "plain text"}}]},
            "illegal base64 data at input byte 5",
        ),
    ],
)
async def test_invalid_base64_and_enum_names_are_refused(
    member: Member, path: str, body: Any, text: str
) -> None:
    _, client = member
    response = await client.post(f"/v3/kv/{path}", json=body)
    assert (response.status_code, response.json()["message"]) == (400, text)
    found = await post(client, "/v3/kv/range", {"key": "AA==", "range_end": "AA=="})
    assert found == {"header": {**HEADER, "revision": "1"}}


async def test_both_base64_alphabets_and_line_ends_are_accepted(member: Member) -> None:
    _, client = member
    await post(client, "/v3/kv/put", {"key": "_-8=\n", "value": "_-8"})
    found = await post(client, "/v3/kv/range", {"key": "/+8="})
    assert found["kvs"][0]["value"] == "/+8="


async def test_unknown_fields_numbers_enum_names_and_empty_bodies(member: Member) -> None:
    _, client = member
    for number in range(3):
        await post(client, "/v3/kv/put", {"key": b64(f"k{number}"), "value": "", "new": True})
    request = {"key": b64("k"), "range_end": b64("l"), "sort_order": "DESCEND", "limit": 2}
    found = await post(client, "/v3/kv/range", request)
    assert [base64.b64decode(kv["key"]) for kv in found["kvs"]] == [b"k2", b"k1"]
    assert (found["more"], found["count"]) == (True, "3")
    request = {"key": b64("k"), "range_end": b64("l"), "sort_order": 1, "limit": "1"}
    found = await post(client, "/v3/kv/range", request)
    assert base64.b64decode(found["kvs"][0]["key"]) == b"k0"
    response = await client.post("/v3/maintenance/status")
    assert response.json()["version"].startswith("3.")
    assert (await client.post("/v3beta/kv/range", json={"key": b64("k0")})).status_code == 200


async def test_headers_become_metadata(tmp_path: Path) -> None:
    async with (
        running_member(tmp_path, "--bcrypt-cost", "4") as (_, address),
        httpx.AsyncClient(base_url=f"http://{address}", timeout=10, verify=False) as client,
    ):
        root = {"name": "root", "password": "top"}
        await post(client, "/v3/auth/user/add", root)
        await post(client, "/v3/auth/role/add", {"name": "root"})
        await post(client, "/v3/auth/user/grant", {"user": "root", "role": "root"})
        await post(client, "/v3/auth/enable", {})
        token = (await post(client, "/v3/auth/authenticate", root))["token"]
        for name in ("Authorization", "Grpc-Metadata-Authorization", "Grpc-Metadata-Token"):
            for value, code in ((token, 200), ("wrong", 401)):
                response = await client.post(
                    "/v3/kv/range", json={"key": b64("k")}, headers={name: value}
                )
                assert response.status_code == code, name


async def test_deadline(member: Member) -> None:
    _, client = member
    await post(client, "/v3/lock/lock", {"name": b64("l")})
    brief, long = {"Grpc-Timeout": "50m"}, {"Grpc-Timeout": "99999999H"}
    late = await client.post("/v3/lock/lock", json={"name": b64("l")}, headers=brief)
    assert late.status_code == 504
    text = "context deadline exceeded"
    assert late.json() == {"error": text, "message": text, "code": 4}
    watch = {"create_request": {"key": b64("k")}}
    after_creation = {"Grpc-Timeout": "1S"}
    lines = (await client.post("/v3/watch", json=watch, headers=after_creation)).text.splitlines()
    assert [list(json.loads(line)) for line in lines] == [["result"], ["error"]]
    assert json.loads(lines[1])["error"]["grpc_code"] == 4
    found = await client.post("/v3/kv/range", json={"key": b64("k")}, headers=long)
    assert found.status_code == 200
    wrong = await client.post("/v3/kv/range", json={}, headers={"Grpc-Timeout": "soon"})
    assert wrong.status_code == 400
    assert "grpc-timeout" in wrong.json()["message"]


async def test_txn(member: Member) -> None:
    _, client = member
    answer = await post(
        client,
        "/v3/kv/txn",
        {
            "compare": [{"key": b64("a"), "target": "CREATE", "create_revision": "0"}],
            "success": [{"request_put": {"key": b64("a"), "value": b64("1")}}],
            "failure": [{"request_range": {"key": b64("a")}}],
        },
    )
    assert answer["succeeded"] is True
    assert answer["responses"] == [{"response_put": {"header": {"revision": "2"}}}]


async def test_leases(member: Member) -> None:
    _, client = member
    granted = await post(client, "/v3/lease/grant", {"TTL": 60, "ID": "5"})
    assert (granted["ID"], granted["TTL"]) == ("5", "60")
    kept = await client.post("/v3/lease/keepalive", json={"ID": 5})
    assert json.loads(kept.text)["result"]["TTL"] == "60"
    left = await post(client, "/v3/kv/lease/timetolive", {"ID": 5, "keys": True})
    assert left["grantedTTL"] == "60"
    assert (await post(client, "/v3/lease/leases", {}))["leases"] == [{"ID": "5"}]
    await post(client, "/v3/kv/lease/revoke", {"ID": 5})
    gone = await client.post("/v3/lease/keepalive", json={"ID": 5})
    assert gone.json() == {"result": {"header": {**HEADER, "revision": "1"}, "ID": "5"}}
    gone = await client.post("/v3/lease/timetolive", json={"ID": 5})
    assert gone.json() == {"header": {**HEADER, "revision": "1"}, "ID": "5", "TTL": "-1"}


@pytest.mark.parametrize("path", ["kv/range", "watch"])
@pytest.mark.parametrize(
    "body",
    ["[" * 100_000, '{"a":' * 100_000 + "1" + "}" * 100_000],
    ids=("lists", "objects"),
)
async def test_deeply_nested_json_is_400(member: Member, path: str, body: str) -> None:
    response = await member[1].post(f"/v3/{path}", content=body)
    assert (response.status_code, response.json()["code"]) == (400, 3)


async def test_watch_sends_a_line_for_each_response(member: Member) -> None:
    _, client = member
    request = {"create_request": {"key": b64("w"), "range_end": b64("x")}}
    async with (
        asyncio.timeout(10),
        client.stream("POST", "/v3/watch", json=request) as response,
    ):
        lines = response.aiter_lines()
        created = json.loads(await anext(lines))
        assert created["result"]["created"] is True
        await post(client, "/v3/kv/put", {"key": b64("w1"), "value": b64("one")})
        event = json.loads(await anext(lines))["result"]["events"][0]
        assert base64.b64decode(event["kv"]["key"]) == b"w1"
        await post(client, "/v3/kv/deleterange", {"key": b64("w1")})
        event = json.loads(await anext(lines))["result"]["events"][0]
        assert event["type"] == "DELETE"


@pytest.mark.slow
async def test_many_requests_in_one_body_do_not_block_others(member: Member) -> None:
    _, client = member
    answered = 0

    async def others() -> None:
        nonlocal answered
        while True:
            await client.get("/version")
            answered += 1

    body = b"{}" * 20_000 + b'{"create_request": {"key": "dw=="}}'
    asking = asyncio.create_task(others())
    async with client.stream("POST", "/v3/watch", content=body, timeout=60) as response:
        created = json.loads(await anext(response.aiter_lines()))
    asking.cancel()
    assert created["result"]["created"] is True
    assert answered > 10


async def longest_hold(work: Coroutine[Any, Any, T]) -> tuple[T, float]:
    """Return the result of ``work``, and the longest loop iteration's share of its CPU time.

    Wall-clock time would depend on the load of the machine.
    """
    task = asyncio.create_task(work)
    longest, turn, begun = 0.0, time.thread_time(), time.process_time()
    while not task.done():
        await asyncio.sleep(0.001)
        longest, turn = max(longest, time.thread_time() - turn), time.thread_time()
    return task.result(), longest / (time.process_time() - begun)


@pytest.mark.slow
async def test_large_request_does_not_block_the_event_loop(member: Member) -> None:
    _, client = member
    body = b'{"success": [%b]}' % b",".join([b'{"request_range": {"key": "YQ=="}}'] * 20_000)
    response, held = await longest_hold(client.post("/v3/kv/txn", content=body, timeout=60))
    assert response.json()["message"] == "etcdserver: too many operations in txn request"
    assert held < 0.6


@pytest.mark.slow
async def test_large_response_does_not_block_the_event_loop(member: Member) -> None:
    _, client = member
    for first in range(0, 1000, 100):
        puts = [{"request_put": {"key": b64(f"k{first + n:03}")}} for n in range(100)]
        await post(client, "/v3/kv/txn", {"success": puts})
    every = {"request_range": {"key": b64("k"), "range_end": b64("l")}}
    answer, held = await longest_hold(post(client, "/v3/kv/txn", {"success": [every] * 50}))
    assert [len(one["response_range"]["kvs"]) for one in answer["responses"]] == [1000] * 50
    assert held < 0.6


async def test_slow_request_is_scanned_once(member: Member) -> None:
    _, client = member

    async def pieces() -> AsyncIterator[bytes]:
        yield b'{"create_request": {"key": "dw==", "new": "\\"}", "newer": [' + b"[]," * 500_000
        for _ in range(500):
            yield b"{},"
        yield b'"\\'
        yield b'"{"]}} {"create_request"'
        yield b': {"key": "dw=="}}'

    async with (
        asyncio.timeout(10),
        client.stream("POST", "/v3/watch", content=pieces()) as response,
    ):
        lines = response.aiter_lines()
        for watch in (None, "1"):
            assert json.loads(await anext(lines))["result"].get("watch_id") == watch


@pytest.mark.parametrize("body", ["{", "[{}]", "}", '{"create_request": {]}', "{} x"])
async def test_stream_with_malformed_json_reports_it(member: Member, body: str) -> None:
    response = await member[1].post("/v3/lease/keepalive", content=body)
    assert "the request's body is not JSON: " in response.text


async def test_snapshot_stream(member: Member) -> None:
    _, client = member
    response = await client.post("/v3/maintenance/snapshot", json={})
    results = [json.loads(line)["result"] for line in response.text.splitlines()]
    size = sum(len(base64.b64decode(result["blob"])) for result in results)
    assert size % 512 == 32
    assert "remaining_bytes" not in results[-1]
    assert "header" not in results[0]


async def test_unknown_paths_and_methods(member: Member) -> None:
    _, client = member
    for path in ("/v3/nope", "/v3/kv/put/"):
        response = await client.post(path)
        assert (response.status_code, response.text) == (404, "Not Found\n")
        assert response.headers["x-content-type-options"] == "nosniff"
    assert (await client.get("/v3/kv/put")).status_code == 405
    response = await client.get("/nope")
    assert (response.status_code, response.text) == (404, "404 page not found\n")
    assert (await client.post("/version")).status_code == 405


async def test_too_large_body(member: Member) -> None:
    response = await member[1].post(
        "/v3/kv/put", json={"key": b64("k"), "value": b64("x" * 2_200_000)}
    )
    assert response.status_code == 429
    assert "received message larger than max" in response.json()["message"]
    response = await member[1].post(
        "/v3/kv/put", json={"key": b64("k"), "value": b64("x" * 1_600_000)}
    )
    assert response.status_code == 400
    assert response.json()["message"] == "etcdserver: request is too large"


async def test_gateway_can_be_disabled(tmp_path: Path) -> None:
    async with (
        running_member(tmp_path, "--enable-grpc-gateway=false") as (_, address),
        httpx.AsyncClient(base_url=f"http://{address}", timeout=10, verify=False) as client,
    ):
        assert (await client.post("/v3/kv/range", json={})).status_code == 404
        assert (await client.get("/health")).status_code == 200


@pytest.mark.parametrize("nested", [False, True])
async def test_too_many_operations_are_not_converted(member: Member, monkeypatch, nested) -> None:
    converted = []
    monkeypatch.setattr(
        "google.protobuf.json_format.ParseDict", lambda *_, **__: converted.append(1)
    )
    body: dict[str, Any] = {"success": [{}] * 10_000}
    if nested:
        body = {"failure": [{"requestTxn": {"compare": [{}] * 100}}] * 100}
    response = await member[1].post("/v3/kv/txn", json=body)
    assert "too many operations" in response.json()["message"] and not converted
