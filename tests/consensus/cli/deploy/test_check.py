"""``raftyard check`` of a program with several machines."""

import pytest
from click.testing import CliRunner

from consensus import MachineSet
from consensus.cli import main
from consensus.testing import ReplicaGroup
from statemachines import Locks, Map, hold


def both():
    return MachineSet(Map=Map(), Locks=Locks())


@pytest.mark.slow
def test_the_refusal_for_a_missing_machine_names_the_set(tmp_path, monkeypatch):
    monkeypatch.setattr("consensus.cli.deploy.checker.run_in_child", lambda run, _: run(tmp_path))
    with ReplicaGroup(Map, Locks, size=1) as group, hold(group.proxy(Locks), "key"):
        group.replicas["a"].backup(tmp_path / "backup")

    def check(*machines):
        return CliRunner().invoke(main, ["check", *machines, f"--against={tmp_path / 'backup'}"])

    refusal = check("statemachines:Map")
    assert (refusal.exit_code, "a MachineSet with all machines" in refusal.output) == (1, True)
    assert check(f"{__name__}:both").exit_code == 0
    assert check("statemachines:Map", "statemachines:Locks").exit_code == 0
