"""A slow member says so in its log and metrics, and not through etcd's health checks or alarms."""

import asyncio
from concurrent.futures import Future

import httpx
import pytest

from consensus.node import slowness
from tests.kvstore.rpc.member import b64, running_member
from tests.waiting import wait_until


@pytest.fixture
async def member(tmp_path, monkeypatch):
    monkeypatch.setattr(slowness, "SAMPLE_S", 0.02)
    monkeypatch.setattr(slowness, "SLOW_S", 0.2)
    monkeypatch.setattr(slowness, "lacks_descriptors", lambda: False)
    async with (
        running_member(tmp_path) as (server, address),
        httpx.AsyncClient(base_url=f"http://{address}", timeout=30, trust_env=False) as http,
    ):
        yield server, http


async def causes(http):
    lines = (await http.get("/metrics")).text.splitlines()
    samples = [line for line in lines if line.startswith("raftyard_member_slow{")]
    assert len(samples) == len(slowness._MESSAGES)
    return [line.split('"')[1] for line in samples if line.endswith(" 1.0")]


async def test_a_write_that_is_not_applied_is_reported(member, caplog):
    server, http = member
    released, apply_steps = Future(), server.machine.apply_steps

    def held_steps(entries):
        yield released
        return (yield from apply_steps(entries))

    server.machine.apply_steps = held_steps
    put = asyncio.create_task(http.post("/v3/kv/put", json={"key": b64("k")}))
    try:
        await wait_until(lambda: "is slow: its commands take too long" in caplog.text)
        assert await causes(http) == ["commands"]
        assert "raftyard_command_seconds_total" not in caplog.text  # only the library has it
    finally:
        released.set_result(None)
        await put
    await wait_until(lambda: not server.node.status().slow_cause)
    assert await causes(http) == []


async def test_a_slow_member_that_serves_is_healthy(member, monkeypatch):
    server, http = member
    monkeypatch.setattr(slowness, "SLOW_S", 60)
    monkeypatch.setattr(slowness, "lacks_descriptors", lambda: True)
    await wait_until(lambda: server.node.status().slow_cause == "descriptors")
    for path in "/health", "/livez", "/readyz":
        assert (await http.get(path)).status_code == 200
    for path, field in ("alarm", "alarms"), ("status", "errors"):
        answer = (await http.post(f"/v3/maintenance/{path}", json={})).raise_for_status()
        assert field not in answer.json()
    assert await causes(http) == ["descriptors"]
