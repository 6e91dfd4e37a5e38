"""Unmodified PySyncObj in the simulator: its known data losses are found."""

from __future__ import annotations

import pytest
from click.testing import CliRunner

from chaos.cli import main
from chaos.sim.invariants import Violation
from chaos.sim.pysyncobj.instance import Settings
from chaos.sim.pysyncobj.simulation import PySyncObjOptions, PySyncObjSimulation
from chaos.sim.runner import PYSYNCOBJ, digests_elsewhere, run_seed

pytestmark = pytest.mark.timeout(600)
SECONDS = 12.0
SEEDS_MAX = 6


def violation_of(seed: int, options: PySyncObjOptions) -> str:
    """Return the text of a run's violation, or ""."""
    try:
        PySyncObjSimulation(seed, options).run(SECONDS)
    except Violation as violation:
        return str(violation)
    return ""


def test_no_violation_without_faults() -> None:
    simulation = PySyncObjSimulation(1, PySyncObjOptions())
    simulation.run(SECONDS)
    assert simulation.acknowledged > 100
    assert simulation.counts["elections won"] >= 1 and simulation.counts["kills"] == 0


def test_restart_after_compaction_without_dump_file_loses_everything() -> None:
    options = PySyncObjOptions(
        settings=Settings(dump=False, compaction_entries=30), kill_every_s=0.7, kill_all=1.0
    )
    found = [violation_of(seed, options) for seed in range(SEEDS_MAX)]
    assert any("acknowledged commands are on no member any more" in each for each in found), found


@pytest.mark.slow
def test_command_that_raises_stops_the_cluster_permanently() -> None:
    found = [violation_of(seed, PySyncObjOptions(poison=True)) for seed in range(SEEDS_MAX)]
    assert any(
        "liveness: nothing was acknowledged after everything was healed" in each
        and "ValueError" in each
        for each in found
    ), found


@pytest.mark.slow
def test_a_seed_replays_in_another_process() -> None:
    here = {seed: run_seed(seed, 10, engine=PYSYNCOBJ).digest for seed in (7, 9)}
    assert here == digests_elsewhere((7, 9), seconds=10, engine=PYSYNCOBJ)


def test_command_prints_the_violation() -> None:
    arguments = ("--engine", "pysyncobj", "--start", "9", "--seeds", "2", "--jobs", "1")
    result = CliRunner().invoke(main, ["sim", *arguments, "--seconds", "20"])
    assert result.exit_code == 1, result.output
    assert "violated: durability: " in result.output
    assert "--engine pysyncobj --trace" in result.output
