"""Members that restart during a switch."""

import pytest

from chaos.sim.disk import CrashMode
from chaos.sim.options import Options
from chaos.sim.simulation import Simulation


@pytest.mark.parametrize("is_switch", [True, False])
def test_only_a_switch_has_a_leader_within_the_election_timeout(is_switch):
    options = Options(early_elections=True, switch_restarts=float(is_switch))
    simulation = Simulation(1, options)
    simulation.advance(2_000_000)
    for member in simulation.members.values():
        member.crash(CrashMode.LOSE_ALL)
    for member in simulation.members.values():
        member.start()
        simulation.advance(options.tick_us)
    simulation.advance(2 * options.tick_us)
    assert (simulation.leader() is not None) == is_switch


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_early_elections_keep_the_invariants_among_crashes_and_partitions(seed):
    faults = {"crash_every_s": 1, "crash_all": 0.5, "restart_s": 0.1, "cut_every_s": 3, "loss": 0.1}
    simulation = Simulation(seed, Options(early_elections=True, switch_restarts=0.8, **faults))
    simulation.run(20)
    assert simulation.counts["elections won"] > 3
    assert simulation.invariants.acknowledged
