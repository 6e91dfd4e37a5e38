"""``consensus.syncobj`` in real processes: PySyncObj's failing scenarios, and power loss."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from chaos.calibrate.pysyncobj.scenarios import SCENARIOS, Load, kill_all, read_all, start_all
from chaos.calibrate.pysyncobj.target import NativeSyncObjTarget
from chaos.calibrate.scenario import ScenarioRun, run_scenario, select
from chaos.checkers.sets import check_set
from chaos.checkers.verdict import Verdict
from chaos.cluster.cluster import Cluster, ClusterOptions
from chaos.cluster.lossydisk import CrashMode, unavailable_reason
from chaos.cluster.targets.base import Feature
from chaos.history.reader import read_history
from chaos.history.recorder import Recorder
from tests.interop import unavailable

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("chaos-clusters")]


@pytest.mark.parametrize("name", ["wedged", "compaction-cut-short"])
async def test_scenario_finds_nothing(name: str, tmp_path: Path) -> None:
    (scenario,) = select(SCENARIOS, [name])
    assert scenario.control is not None
    result = await run_scenario(scenario, scenario.control(), tmp_path, print, 250, is_control=True)
    assert result.verdict is Verdict.OK, result.evidence


async def test_acknowledged_calls_survive_power_loss_of_all_members(tmp_path: Path) -> None:
    if reason := unavailable_reason():
        unavailable(reason)
    target = NativeSyncObjTarget("--compact-entries", "100")
    cluster = Cluster(target, tmp_path, ClusterOptions(nodes=3), frozenset({Feature.LOSSY_DISK}))
    async with cluster:
        with Recorder(tmp_path / "history.jsonl", {"workload": "set"}) as recorder:
            run = ScenarioRun(cluster, recorder, print)
            for mode in (CrashMode.LOSE_ALL, CrashMode.KEEP_PREFIX, CrashMode.KEEP_SOME):
                load = Load(run, cluster.members, clients=12)
                assert await run.wait_until(lambda load=load: load.acknowledged >= 300, "items")
                await kill_all(run)
                await load.stop()
                for disk in cluster.disks.values():
                    await asyncio.to_thread(disk.crash, mode)
                assert await start_all(run)
            assert len(await read_all(run, cluster.members) or ()) >= 900
            recorder.close({})
    assert check_set(read_history(tmp_path / "history.jsonl")).verdict is Verdict.OK
