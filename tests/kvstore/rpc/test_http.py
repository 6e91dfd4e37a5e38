"""The HTTP endpoints; expected responses are those of etcd 3.4.23."""

from __future__ import annotations

import asyncio
import re
import socket
from pathlib import Path

import httpx

from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.command_pb2 import Command
from tests.kvstore.rpc.member import Member, b64, post, running_member


async def test_health_and_version(member: Member) -> None:
    server, client = member
    health = await client.get("/health")
    assert (health.status_code, health.text) == (200, '{"health":"true","reason":""}')
    assert health.headers["content-type"] == "text/plain; charset=utf-8"
    version = await client.get("/version")
    assert version.headers["content-type"] == "application/json"
    for number in version.json().values():
        assert all(part.isdigit() for part in number.split("."))
    for probe in ("livez", "readyz", "livez/serializable_read", "readyz/linearizable_read"):
        response = await client.get(f"/{probe}")
        assert (response.status_code, response.text) == (200, "ok\n")
    verbose = await client.get("/readyz?verbose&exclude=non_learner")
    assert "[+]linearizable_read ok\n" in verbose.text
    assert "[+]non_learner excluded: ok\n" in verbose.text
    assert verbose.text.endswith("\nok\n")
    assert (await client.get("/debug/vars")).json()["raft.status"]["raftState"] == "StateLeader"
    assert (await client.get("/livez/nope")).status_code == 404

    alarm = pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, memberID=1, alarm=pb.CORRUPT)
    await server.context.replicate(Command(alarm=alarm), None)
    health = await client.get("/health")
    assert (health.status_code, health.json()["reason"]) == (503, "ALARM CORRUPT")
    ready = await client.get("/readyz")
    assert ready.status_code == 503
    assert "[-]data_corruption failed: alarm activated: CORRUPT" in ready.text


async def test_metrics_have_etcds_names(member: Member) -> None:
    _, client = member
    await post(client, "/v3/kv/put", {"key": b64("k"), "value": ""})
    page = (await client.get("/metrics")).text
    for line in (
        "etcd_server_has_leader 1.0",
        "etcd_server_proposals_failed_total 0.0",
        "etcd_mvcc_db_total_size_in_bytes",
        "etcd_server_quota_backend_bytes 2.147483648e+09",
        'grpc_server_handled_total{grpc_code="OK",grpc_method="Put"',
        "etcd_network_client_grpc_received_bytes_total",
        "process_resident_memory_bytes",
        "os_fd_used",
        "raftyard_event_loop_gap_seconds",
    ):
        assert f"\n{line}" in page, line


async def test_metrics_count_operations_as_etcd_does(member: Member) -> None:
    """Operations in transactions count, too; a transaction counts if it has several."""
    _, client = member

    async def counted() -> list[int]:
        page = (await client.get("/metrics")).text
        kinds = ("put", "delete", "range", "txn")
        found = [re.search(rf"^etcd_mvcc_{kind}_total (\S+)$", page, re.M) for kind in kinds]
        return [int(float(match[1])) for match in found if match is not None]

    before = await counted()
    key = {"key": b64("counted")}
    put, get, delete = {"requestPut": key}, {"requestRange": key}, {"requestDeleteRange": key}
    await post(client, "/v3/kv/put", key)
    await post(client, "/v3/kv/range", key)
    await post(client, "/v3/kv/range", key | {"range_end": b64("counter")})
    await post(client, "/v3/kv/deleterange", key)
    await post(client, "/v3/kv/txn", {"success": [put]})
    await post(client, "/v3/kv/txn", {"success": [put, get], "failure": [delete]})
    await post(client, "/v3/kv/txn", {"success": [get, get]})
    after = await counted()
    assert [new - old for old, new in zip(before, after, strict=True)] == [3, 1, 5, 2]


async def test_cors_by_default(member: Member) -> None:
    _, client = member
    options = await client.request("OPTIONS", "/v3/kv/put")
    assert options.status_code == 200
    assert options.headers["access-control-allow-origin"] == "*"
    assert "POST" in options.headers["access-control-allow-methods"]


async def test_cors_and_host_whitelist(tmp_path: Path) -> None:
    flags = ("--cors", "http://good.example", "--host-whitelist", "127.0.0.1")
    async with (
        running_member(tmp_path, *flags) as (_, address),
        httpx.AsyncClient(base_url=f"http://{address}", timeout=10) as client,
    ):
        good = await client.get("/version", headers={"origin": "http://good.example"})
        assert good.headers["access-control-allow-origin"] == "http://good.example"
        bad = await client.get("/version", headers={"origin": "http://bad.example"})
        assert "access-control-allow-origin" not in bad.headers
        other = await client.get("/version", headers={"host": "evil.example"})
        assert other.status_code == 421


async def test_header_and_body_arrive_together(member: Member) -> None:
    url = member[1].base_url

    def read_once() -> bytes:
        with socket.create_connection((url.host, url.port), 10) as connection:
            connection.sendall(b"GET /version HTTP/1.1\r\nhost: a\r\n\r\n")
            return connection.recv(4096)

    for _ in range(20):
        assert (await asyncio.to_thread(read_once)).endswith(b"}")
