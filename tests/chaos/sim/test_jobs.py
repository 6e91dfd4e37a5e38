"""Simulated writes in flight."""

import pytest

from chaos.sim.disk import SimulatedCrash
from chaos.sim.jobs import SimulatedJobs


class Loop(list):
    now = 0

    def call_at(self, time, *call):
        self.append(call)


def test_a_crash_inside_a_job_begins_no_further_one():
    def crash():
        raise SimulatedCrash

    loop, begun = Loop(), []
    jobs = SimulatedJobs(loop, lambda: 1, lambda job: job())
    jobs.run(crash)
    jobs.run(lambda: begun.append(True))
    ((end, future),) = loop
    with pytest.raises(SimulatedCrash):
        end(future)
    jobs.crash()
    assert not begun
