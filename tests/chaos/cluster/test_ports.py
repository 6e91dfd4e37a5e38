"""Reserved ports, and runs in which another program takes a port."""

from __future__ import annotations

import socket
from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path

import pytest

from chaos.checkers.assumptions import LoadFloor
from chaos.checkers.verdict import Verdict
from chaos.cluster.cluster import Cluster, ClusterFailed
from chaos.cluster.targets.base import Launch, Layout
from chaos.cluster.targets.kvstore import KvstoreTarget
from chaos.runner import cell
from chaos.runner.cell import CellOptions, run_cell
from consensus.launcher import ports
from consensus.launcher.ports import HOST, ReservedPorts, is_in_use


def listen(address: str) -> socket.socket:
    return socket.create_server((HOST, int(address.rpartition(":")[2])))


def test_a_reserved_port_is_usable_but_not_chosen_again(monkeypatch: pytest.MonkeyPatch) -> None:
    reserved = ReservedPorts()
    address = reserved.reserve()
    with listen(address) as server:
        assert is_in_use(address)
        monkeypatch.setattr(ports, "PORTS", [server.getsockname()[1]])
    assert not is_in_use(address)
    with pytest.raises(OSError, match="no free port"):
        ReservedPorts().reserve()
    assert reserved.release() == [address]


class ConflictingTarget(KvstoreTarget):
    """Takes the peer port of the first member that is launched."""

    def __init__(self, stack: ExitStack) -> None:
        super().__init__()
        self.stack = stack
        self.taken = ""

    def launch(self, member: str, layout: Layout) -> Launch:
        if not self.taken:
            self.taken = layout.members[member].peer
            self.stack.enter_context(listen(self.taken))
        return super().launch(member, layout)


@pytest.mark.slow
@pytest.mark.xdist_group("chaos-clusters")
async def test_a_conflict_at_the_start_is_retried(tmp_path: Path) -> None:
    steps: list[str] = []
    with ExitStack() as stack:
        target = ConflictingTarget(stack)
        options = CellOptions(target, (), 2.0, 1, floor=LoadFloor(0, 0, 0))
        result = await run_cell(options, tmp_path, steps.append)
    assert result.verdict is Verdict.OK, result.report.findings
    assert f"another program listens on {target.taken}" in steps
    assert target.taken in (tmp_path / "logs.port-conflict-1" / "n1.log").read_text()


@pytest.mark.slow
@pytest.mark.xdist_group("chaos-clusters")
async def test_a_conflict_during_a_restart_is_not_a_violation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    kill = Cluster.kill

    async def kill_and_take_port(cluster: Cluster, members: Iterable[str], owner: object) -> None:
        (member,) = members
        await kill(cluster, [member], owner)
        stack.enter_context(listen(cluster.peer_url(member)))

    monkeypatch.setattr(Cluster, "kill", kill_and_take_port)
    monkeypatch.setattr(cell, "ATTEMPTS_MAX", 1)
    monkeypatch.setattr("chaos.workloads.kv.EVIDENCE_TIMEOUT_S", 1.0)
    with ExitStack() as stack, pytest.raises(ClusterFailed, match="another program listens on"):
        await run_cell(CellOptions(KvstoreTarget(), ("kill",), 2.0, 1), tmp_path, lambda _: None)
    assert (tmp_path / "history.jsonl.port-conflict-1").exists()
