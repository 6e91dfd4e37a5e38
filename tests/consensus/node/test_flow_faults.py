"""Generated faults around waiting commands: no outcome is wrong or late, and no count drifts."""

import asyncio
import math
import random

import pytest

from consensus import ConsensusError, NotLeader, OutcomeUnknown, Position, ProposalDropped
from consensus.statemachine import run_steps
from tests.consensus.node.simulated import Group, simulated

FAULT_S = 0.3


class FaultyGroup(Group):
    """Drops or loses a tenth of the batches, and in some runs commits them synchronously."""

    def __init__(self, rng):
        super().__init__(1, rng.choice([0.003, 0.1]))
        self.rng, self.is_faulty, (self.node,) = rng, True, self.nodes
        self.results = {}
        if rng.random() < 0.3:
            self.node.engine.propose = self.commit

    def commit(self, proposals):
        chance = self.rng.random() if self.is_faulty else 1
        if chance < 0.08 or self.node.engine.leader is None:
            error = OutcomeUnknown("lost") if 0.05 < chance < 0.08 else NotLeader(None)
            for each in proposals:
                self.node.dropped(each.id, error)
        elif chance > 0.1:
            super().commit(proposals)

    async def propose(self, names):
        commands = [f"{name} {self.rng.choice([0, 0.01, 0.05])}".encode() for name in names]
        began_s, timeout_s = self.now_s, self.rng.choice([0.2, 2, 7])
        if len(names) > 1:
            results = await self.node.propose_batch(commands, timeout_s)
        else:
            try:
                results = [await self.node.propose(commands[0], timeout_s)]
            except ConsensusError as error:
                results = [error]
        assert self.now_s < began_s + timeout_s + 0.1
        self.results.update(zip(names, results, strict=True))

    def begin_fault(self):
        node, loop = self.node, asyncio.get_running_loop()
        match self.rng.choice(["election", "pause", "clock", "snapshot"]):
            case "election":
                node.engine.lead(None)
                loop.call_later(FAULT_S, node.engine.lead, "one")
            case "pause":
                node._proposals.refusal = lambda: "paused"
                loop.call_later(FAULT_S, setattr, node._proposals, "refusal", None)
            case "clock":
                node._proposals.hold(lambda: None)
                loop.call_later(FAULT_S, node._proposals.release, math.inf)
            case "snapshot" if not node._applier.scheduler.applying:
                run_steps(node.restore_steps(Position(self.index, 1, 0), []))


@pytest.mark.slow_variants
@pytest.mark.parametrize("seed", range(20))
@simulated
async def test_a_history_of_calls_and_faults(seed):
    rng, errors, calls = random.Random(seed), [], []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
    async with FaultyGroup(rng) as group:
        for number in range(500):
            kind = rng.choice(["work"] * 8 + ["renew", "release"])
            names = [f"{kind}{number}.{part}" for part in range(rng.choice([1, 1, 5]))]
            calls.append(asyncio.create_task(group.propose(names)))
            if (chance := rng.random()) < 0.1:
                rng.choice(calls[-20:]).cancel()
            elif chance < 0.14:
                group.begin_fault()
            await asyncio.sleep(rng.choice([0, 0, 0.02, 0.05]))
        if seed % 2:  # otherwise the member stops under load
            await asyncio.sleep(60)
            group.is_faulty, proposals = False, group.node._proposals
            assert await group.gather(50, 0) == {"Applied": 50}
            flow, window = proposals.flow, proposals.window
            assert not any([proposals.pending, flow.waiting, flow.shed, flow._bytes])
            assert not any([window.sent, window.unapplied, window.overtaking])
    ends = await asyncio.wait_for(asyncio.gather(*calls, return_exceptions=True), 1)
    assert [each for each in ends if isinstance(each, Exception)] == errors == []
    applied = group.node.machine.applied
    assert len(set(applied)) == len(applied)
    assert [name for name in applied if isinstance(group.results.get(name), ProposalDropped)] == []
