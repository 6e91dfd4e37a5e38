"""The heartbeats for reads go to the majority that answers first."""

import asyncio
from types import SimpleNamespace

import pytest

from consensus.engines.native.heartbeats import HeartbeatFilter
from consensus.raft.messages import Heartbeat, HeartbeatResponse
from consensus.transport.codec import from_wire


class Leader:
    def __init__(self, voters="abc", outgoing=""):
        configuration = SimpleNamespace(voters=tuple(voters), voters_outgoing=tuple(outgoing))
        self.core = SimpleNamespace(
            node_id="a", is_leader=True, now_ticks=0, read_rounds=[], configuration=configuration
        )
        self.peers = sorted({*voters, *outgoing} - {"a"})
        self.late = asyncio.Queue()
        self.unsent = []
        self.filter = HeartbeatFilter(SimpleNamespace(core=self.core, closed=False), self)

    def send(self, receiver, envelope):
        self.unsent.append(from_wire(envelope, "a", receiver))

    def flush(self):
        self.late.put_nowait(self.unsent)

    def receivers(self, number):
        messages = [Heartbeat("a", peer, 1, 0, number) for peer in self.peers]
        return "".join(each.receiver for each in messages if not self.filter.holds(each))

    def answer(self, senders, number):
        for sender in senders:
            self.filter.answered(HeartbeatResponse(sender, "a", 1, round=number))


@pytest.mark.parametrize(
    ("voters", "outgoing", "answers", "chosen"),
    [("abc", "", "cb", "c"), ("abcde", "", "ebcd", "be"), ("abc", "ade", "bcde", "bcd")],
)
async def test_each_tick_selects_a_majority(voters, outgoing, answers, chosen):
    leader = Leader(voters, outgoing)
    everybody = "".join(leader.peers)
    assert leader.receivers(1) == everybody
    leader.answer(answers, 1)
    assert leader.receivers(2) == chosen
    assert leader.receivers(0) == everybody
    leader.core.now_ticks += 1
    assert leader.receivers(3) == everybody
    leader.answer(chosen, 2)
    assert leader.receivers(4) == everybody


async def test_an_unconfirmed_round_goes_to_the_others_before_the_next_tick():
    leader = Leader()
    leader.receivers(1)
    leader.answer("c", 1)
    assert leader.receivers(2) == leader.receivers(3) == "c"
    leader.core.read_rounds.append(3)
    assert await asyncio.wait_for(leader.late.get(), 60) == [Heartbeat("a", "b", 1, 0, 3)]
