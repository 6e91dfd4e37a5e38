"""Interactive transactions under ``chaos``."""

import json
import subprocess
import sys

import pytest

from chaos.checkers.verdict import Kind, Verdict
from chaos.cluster.cluster import Cluster, ClusterOptions
from chaos.cluster.targets.machine import MachineTarget
from chaos.history.format import Outcome
from chaos.workloads.sqltransactions import SqlAppendWorkload, SqlTransferWorkload
from tests.chaos.workloads.test_workloads import run_workload

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300), pytest.mark.xdist_group("chaos-clusters")]


def test_transactions_are_serializable_under_kills_and_partitions(tmp_path):
    options = ["--workload=dbapi-append", "--faults=kill+partition", "--seconds=5", "--seed=1"]
    done = subprocess.run(
        [sys.executable, "-m", "chaos.cli", "run", *options, "--min-share=0", "--json", "--out=."],
        cwd=tmp_path,
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert json.loads(done.stdout)["verdict"] == "ok"


async def test_the_checkers_reject_statements_outside_transactions(tmp_path):
    def has_enough(workload):
        return workload.setting.recorder.outcomes[Outcome.OK] >= 80

    target = MachineTarget(SqlAppendWorkload.machine, "native")
    async with Cluster(target, tmp_path, ClusterOptions()) as cluster:
        for workload, checker in (
            (SqlAppendWorkload, "list-append"),
            (SqlTransferWorkload, "bank"),
        ):
            broken = type("Autocommit", (workload,), {"isolation_levels": [None]})
            report = await run_workload(cluster, broken, tmp_path / f"{checker}.jsonl", has_enough)
            assert report.as_json()["checks"][checker] == Verdict.VIOLATED.value
        assert Kind.WRONG_TOTAL in report.counts
