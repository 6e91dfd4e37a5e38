"""Unexpected exceptions in the engine stop the member or are logged."""

from __future__ import annotations

from pathlib import Path

import pytest

from consensus import Node
from consensus.engines.native import NativeEngine
from consensus.engines.native.driver import Driver
from consensus.transport import peer
from statemachines import Counter
from tests.interop import free_ports
from tests.logs import capture_logs
from tests.waiting import wait_until


def fail(*_: object) -> None:
    raise RuntimeError("a defect")


@pytest.mark.parametrize("method", ["process_events", "tick"])
async def test_unexpected_error_stops_the_member(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, method: str
) -> None:
    (port,) = free_ports(1)
    engine = NativeEngine("a", {"a": f"127.0.0.1:{port}"}, tmp_path)
    with capture_logs() as logged:
        async with Node(Counter(), engine) as node:
            await node.read_index(timeout_s=20)
            monkeypatch.setattr(Driver, method, fail)
            assert await node.wait_halted() == "the engine failed: RuntimeError: a defect"
            assert node.status().halted
    assert any(str(entry.get("exc_info")) == "RuntimeError" for entry in logged)


@pytest.mark.slow
async def test_unexpected_error_does_not_separate_members(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peer, "RETRY_MAX_S", 0.05)
    dial, failures = peer.PeerConnection.dial, 0

    async def fail_first(self: peer.PeerConnection, *arguments) -> object:
        nonlocal failures
        if failures < 4:
            failures += 1
            raise RuntimeError("a defect")
        return await dial(self, *arguments)

    monkeypatch.setattr(peer.PeerConnection, "dial", fail_first)
    members = {name: f"127.0.0.1:{port}" for name, port in zip("ab", free_ports(2), strict=True)}
    with capture_logs() as logged:
        async with (
            Node(Counter(), NativeEngine("a", members, tmp_path / "a")) as node,
            Node(Counter(), NativeEngine("b", members, tmp_path / "b")),
        ):
            await wait_until(lambda: failures == 4)
            await node.read_index(timeout_s=20)
    assert len([e for e in logged if e["event"] == "the connection to a peer failed"]) == 4
