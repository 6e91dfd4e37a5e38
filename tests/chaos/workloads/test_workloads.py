"""All workloads on real processes without faults."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from chaos.checkers.verdict import Kind, Verdict
from chaos.cluster.cluster import Cluster, ClusterOptions
from chaos.cluster.targets.base import Api
from chaos.cluster.targets.kvstore import KvstoreTarget
from chaos.cluster.targets.machine import MachineTarget
from chaos.history.format import Outcome
from chaos.history.reader import read_history
from chaos.workloads.base import Workload, WorkloadFailed
from chaos.workloads.locking import LockWorkload, UnfencedLockWorkload
from chaos.workloads.registry import WORKLOADS
from tests.chaos.workloads.running import run_workload

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("chaos-clusters")]

ENOUGH = 12
"""Minimum number of successful operations, however long that takes."""

ON_KVSTORE = [
    kind for kind in WORKLOADS.values() if kind.api is Api.KV and not issubclass(kind, LockWorkload)
]
ON_MACHINES = [kind for kind in WORKLOADS.values() if kind.api is Api.MACHINE]


def has_enough(workload: Workload[Any]) -> bool:
    """Whether enough operations have been answered, and one of each kind."""
    answered = workload.setting.recorder.outcomes[Outcome.OK]
    return answered >= ENOUGH and not workload.untested_methods()


async def test_every_workload_on_one_kvstore(tmp_path: Path) -> None:
    async with Cluster(KvstoreTarget("native"), tmp_path, ClusterOptions()) as cluster:
        for kind in ON_KVSTORE:
            path = tmp_path / f"{kind.name}.jsonl"
            report = await run_workload(cluster, kind, path, has_enough)
            assert report.verdict is Verdict.OK, (kind.name, report.findings)
            history = read_history(path)
            assert set(history.member_logs) == {"n1", "n2", "n3"}, kind.name
            assert {state.member for state in history.states} == {"n1", "n2", "n3"}, kind.name
        with pytest.raises(WorkloadFailed, match="n1 already has keys, such as b'"):
            await ON_KVSTORE[0].prepare(cluster.direct_addresses)


async def test_only_fencing_stops_a_paused_holder(tmp_path: Path) -> None:
    """Both runs last until the paused holder has tried to write."""

    def has_tried(workload: Workload[Any]) -> bool:
        assert isinstance(workload, LockWorkload)
        return workload.late_writes > 0 and has_enough(workload)

    async with Cluster(KvstoreTarget("native"), tmp_path, ClusterOptions()) as cluster:
        path = tmp_path / "fenced.jsonl"
        report = await run_workload(cluster, LockWorkload, path, has_tried)
        assert report.verdict is Verdict.OK, report.findings
        refused = [
            operation
            for operation in read_history(path).operations
            if operation.f == "write" and operation.output == {"applied": False}
        ]
        assert refused
        path = tmp_path / "unfenced.jsonl"
        report = await run_workload(cluster, UnfencedLockWorkload, path, has_tried)
        assert report.verdict is Verdict.VIOLATED
        assert Kind.NOT_THE_HOLDER in report.counts
        assert UnfencedLockWorkload.unsafe


@pytest.mark.parametrize("kind", ON_MACHINES, ids=lambda kind: kind.name)
async def test_every_workload_on_its_machine(tmp_path: Path, kind: type[Workload[Any]]) -> None:
    async with Cluster(
        MachineTarget(kind.machine, "native"), tmp_path, ClusterOptions()
    ) as cluster:
        await kind.prepare(cluster.direct_addresses)
        report = await run_workload(cluster, kind, tmp_path / "history.jsonl", has_enough)
        assert report.verdict is Verdict.OK, report.findings
