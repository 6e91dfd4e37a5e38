"""A failing background task shows in health, probes, metrics and log, and may stop a member."""

from __future__ import annotations

from pathlib import Path

import httpx
import pytest

from consensus.runtime.concurrency import supervisor
from kvstore.apply.machine import KVStateMachine
from kvstore.lease.expiry import LeaseExpiry
from tests.kvstore.rpc.member import running_member
from tests.logs import capture_logs
from tests.waiting import wait_until


@pytest.mark.slow
async def test_a_failing_task_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(supervisor, "RESTART_MIN_S", 0.01)
    with capture_logs() as logged:
        async with (
            running_member(tmp_path) as (server, address),
            httpx.AsyncClient(base_url=f"http://{address}", timeout=10) as client,
        ):
            assert (await client.get("/health")).status_code == 200

            async def fail(_: LeaseExpiry) -> None:
                raise ValueError("broken")

            monkeypatch.setattr(LeaseExpiry, "tick", fail)
            await wait_until(lambda: server.tasks.failing == ["lease expiry"])
            health = await client.get("/health")
            assert health.status_code == 503
            assert "BACKGROUND TASK FAILING:lease expiry" in health.json()["reason"]
            for probe in ("livez", "readyz"):
                answer = await client.get(f"/{probe}")
                assert answer.status_code == 503
                assert "[-]background_tasks failed: lease expiry" in answer.text
            page = (await client.get("/metrics")).text
            assert 'raftyard_background_task_failing{task="lease expiry"} 1.0' in page
            assert 'raftyard_background_task_failing{task="scrub"} 0.0' in page
            reason = await server.wait_halted()
            assert reason == "the background task 'lease expiry' failed: ValueError: broken"
    failures = [entry for entry in logged if entry.get("task") == "lease expiry"]
    assert all(str(entry["exc_info"]) == "ValueError" for entry in failures)


async def test_a_failed_commit_stops_the_member(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running_member(tmp_path) as (server, _):

        def fail(_: KVStateMachine) -> None:
            raise ValueError("broken")

        monkeypatch.setattr(KVStateMachine, "tick", fail)
        assert (
            await server.wait_halted()
            == "the background task 'store commits' failed: ValueError: broken"
        )
