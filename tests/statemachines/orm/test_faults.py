"""Interactive transactions under ``chaos``."""

import pytest

from chaos.checkers.verdict import Kind, Verdict
from chaos.cluster.cluster import Cluster, ClusterOptions
from chaos.cluster.targets.machine import MachineTarget
from chaos.history.format import Outcome
from chaos.runner.cell import CellOptions, run_cell
from chaos.workloads.sqltransactions import SqlAppendWorkload, SqlTransferWorkload
from tests.chaos.workloads.running import run_workload

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("chaos-clusters")]


async def test_transactions_are_serializable_under_kills_and_partitions(tmp_path):
    target = MachineTarget(SqlAppendWorkload.machine, "native")
    cell = CellOptions(target, ("kill", "partition"), seconds=5, seed=1, workload="dbapi-append")
    result = await run_cell(cell, tmp_path, lambda step: None)
    assert result.verdict is Verdict.OK, result.as_json()


async def test_the_checkers_reject_statements_outside_transactions(tmp_path):
    def has_enough(workload):
        return workload.setting.recorder.outcomes[Outcome.OK] >= 80

    target = MachineTarget(SqlAppendWorkload.machine, "native")
    async with Cluster(target, tmp_path, ClusterOptions(nodes=1)) as cluster:
        for workload, checker in (
            (SqlAppendWorkload, "list-append"),
            (SqlTransferWorkload, "bank"),
        ):
            broken = type("Autocommit", (workload,), {"isolation_levels": [None]})
            report = await run_workload(cluster, broken, tmp_path / f"{checker}.jsonl", has_enough)
            assert report.as_json()["checks"][checker] == Verdict.VIOLATED.value
        assert Kind.WRONG_TOTAL in report.counts
