"""A run of many seeds needs no more memory than one of a few."""

import gc

from chaos.sim.runner import run_seed
from chaos.sim.simulation import Simulation


def test_a_simulation_is_freed_at_the_end_of_its_seed():
    def simulations():
        return {id(each) for each in gc.get_objects() if type(each) is Simulation}

    before = simulations()
    assert run_seed(1, seconds=3).acknowledged
    assert simulations() <= before
