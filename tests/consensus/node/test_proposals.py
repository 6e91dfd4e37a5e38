"""Commands that wait for another proposal, so that both share a log entry."""

import asyncio

import pytest

from consensus import ProposalDropped
from consensus.node import proposals
from consensus.node.layer import Layer
from consensus.runtime.clock import SteadyClock, SystemClock
from consensus.runtime.concurrency.deadlines import Deadlines
from consensus.types import Committed


class Member:
    """A queue, and an engine that records its batches."""

    node_id = "a"

    def __init__(self):
        self.batches = asyncio.Queue()
        self.calls = []
        self.queue = proposals.ProposalQueue(self, SteadyClock(SystemClock()), Deadlines())
        self.queue.layer = self.queue.flow.layer = Layer()
        self.queue.layer.can_wait = lambda command: command == b"lock"

    def propose(self, batch):
        self.batches.put_nowait([proposal.command for proposal in batch])

    async def call(self, *commands):
        proposing = self.queue.propose_all(commands, 600, asyncio.get_running_loop())
        self.calls.append(asyncio.create_task(proposing))
        await asyncio.sleep(0)  # the task begins
        await asyncio.sleep(0)  # its batch is sent

    async def next_batch(self):
        return await asyncio.wait_for(self.batches.get(), 30)


@pytest.fixture
async def member(monkeypatch):
    monkeypatch.setattr(proposals, "DELAY_S_MAX", 600)
    yield (member := Member())
    for call in member.calls:
        call.cancel()
    await asyncio.wait(member.calls)


async def test_waiting_commands_precede_the_next_one_in_its_batch(member):
    await member.call(b"lock")
    await member.call(b"lock")
    await member.call(b"lock", b"commit")
    assert await member.next_batch() == [b"lock", b"lock", b"lock", b"commit"]


async def test_the_wait_is_limited(member, monkeypatch):
    monkeypatch.setattr(proposals, "DELAY_S_MAX", 0.001)
    for _ in range(2):
        await member.call(b"lock")
        assert await member.next_batch() == [b"lock"]


async def test_a_command_of_another_member_ends_the_wait(member):
    await member.call(b"lock")
    assert member.batches.empty()
    member.queue.resolve([Committed(1, 1, 0, 0, [1], [0], [b"commit"])], [None])
    assert await member.next_batch() == [b"lock"]


async def test_a_stop_drops_waiting_commands(member):
    await member.call(b"lock")
    member.queue.close()
    [outcome] = await asyncio.wait_for(member.calls[0], 30)
    assert isinstance(outcome, ProposalDropped)
    assert member.batches.empty()
