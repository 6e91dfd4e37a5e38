"""The guide's rollout under a kill, a partition and a power loss. CI runs it for each commit."""

from pathlib import Path

import pytest

from chaos.api import ReplicaTarget, check_cell, read_history
from chaos.cluster.lossydisk import unavailable_reason
from chaos.history.format import RELEASE_RESTART
from tests.interop import unavailable


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_the_inventory_is_deployed_under_faults(enter_project, tmp_path):
    if reason := unavailable_reason():
        unavailable(reason)
    enter_project(Path(__file__).parents[3] / "examples/faults")
    result = check_cell(
        ReplicaTarget("inventory:Inventory", next_release="next_release"),
        "inventory:Customers",
        "inventory:InventoryModel",
        faults="partition+power-loss+kill",
        seed=12,  # The power loss follows Begin.
        out=tmp_path,
    )
    assert {"rollout", "model", "convergence"} <= {each.checker for each in result.report.results}
    events = read_history(result.history_path).faults
    started = [event.kind for event in events if event.phase == "start"]
    for fault in ("net.partition", "disk.power_loss", "proc.kill"):
        assert started[started.index(fault) - 1] == RELEASE_RESTART
