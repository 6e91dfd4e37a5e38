"""A program that does not overload its group does not notice flow control."""

import asyncio
import logging
import re

import pytest

from consensus.problems import Code
from tests.consensus.node.maintenance import Maintenance
from tests.consensus.node.simulated import Group, simulated
from tests.consensus.node.workloads import Workload


@pytest.mark.slow_variants
@pytest.mark.parametrize("seed", [*range(60), 415, 448, 584, 758])
@simulated
async def test_a_workload_that_fits_into_its_timeouts_has_no_failures(seed):
    workload = Workload.generate(seed)
    async with Group(1, workload.commit_s) as group:
        if seed % 2:
            group.reveal_costs()
        assert (await workload.run(group.call)).keys() == {"Applied"}, workload
        assert group.nodes[0].status().rejected_commands <= workload.impatient_calls, workload
        codes = {each.code for each in group.nodes[0].status().problems}
        assert workload.impatient_calls or Code.OVERLOADED not in codes


@simulated
async def test_a_burst_of_large_commands_does_not_overflow_the_engine():
    async with Group(1, commit_s=0.1) as group:
        assert await group.gather(1000, 0.00001, size=100_000) == {"Applied": 1000}


@pytest.mark.slow_variants
@pytest.mark.parametrize("members", [1, 3])
@simulated
async def test_a_load_below_the_capacity_is_served_again_after_a_burst(members):
    async with Group(members) as group:
        for node in group.nodes:
            node._layer.is_other_behind = lambda index: False
        loads = [group.offer(18 / members, 50, 0.05, member=n) for n in range(members)]
        await asyncio.gather(group.gather(300, 0.05), *loads)
        failed = [name for name, outcome in group.outcomes.items() if outcome != "Applied"]
        assert max(map(group.ends_s.get, failed)) < 20


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_no_operation_fails_while_commands_wait_in_the_queue(seed, replica_group, tmp_path, caplog):
    history = Maintenance(seed, replica_group, tmp_path)
    history.run()
    assert [each for each in caplog.records if each.levelno >= logging.ERROR] == []
    assert not re.search("no snapshot can be sent|was not saved|checkpoint", caplog.text)
    history.check()
