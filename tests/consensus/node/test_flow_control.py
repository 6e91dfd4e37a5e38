"""The commands that wait in front of the log: their order, their errors and their limits."""

import asyncio
import string
import time

import pytest

from consensus import Node, NotLeader, OutcomeUnknown, Position, ProposalDropped, QueueFull
from consensus.node import base as node_module
from consensus.node import flow_control
from consensus.node.window import START
from consensus.problems import Code
from consensus.statemachine import run_steps
from tests.consensus.node.scripted import ScriptedEngine
from tests.consensus.node.simulated import Group, Worker, simulated


class Stalled:
    """A node whose window is full of commands that its engine has not committed."""

    async def __aenter__(self):
        self.engine = ScriptedEngine()
        self.node = await Node(Worker(0), self.engine).__aenter__()
        self.tasks = []
        self.first = [self.propose(b"first%d 0" % n, 60) for n in range(START)]
        await asyncio.sleep(0.01)
        return self

    async def __aexit__(self, *_):
        await self.node.stop()
        await asyncio.gather(*self.tasks, return_exceptions=True)

    def propose(self, command, timeout_s=7, **options):
        self.tasks.append(asyncio.create_task(self.node.propose(command, timeout_s, **options)))
        return self.tasks[-1]

    async def sent(self):
        """Return the commands that have followed the first ones."""
        await asyncio.sleep(0.01)
        return [each.command for batch in self.engine.batches[1:] for each in batch]


@simulated
async def test_a_waiting_command_gets_its_timestamp_when_it_is_sent():
    async with Stalled() as member:
        member.propose(b"late 0")
        await asyncio.sleep(0.01)
        member.node._clock.advance_to(later_ms := member.node.clock_ms() + 60_000)
        member.engine.commit(*member.engine.batches[0])
        assert await member.sent() == [b"late 0"]
        assert member.engine.batches[1][0].clock_ms >= later_ms


@simulated
async def test_stalled_commits_are_not_reported_as_an_overload():
    async with Stalled() as member:
        with pytest.raises(ProposalDropped, match="not committed") as caught:
            await member.propose(b"late 0", 2)
        assert not isinstance(caught.value, QueueFull)
        assert member.node.status().problems == ()
        member.engine.commit(*member.engine.batches[0])
        assert await member.sent() == []


@simulated
async def test_a_cancelled_command_is_never_sent_and_a_sent_one_still_counts():
    async with Stalled() as member:
        at_once, later = member.propose(b"a 0"), member.propose(b"b 0")
        batch = asyncio.create_task(member.node.propose_batch([b"c 0", b"d 0"]))
        await asyncio.sleep(0)
        at_once.cancel()
        await asyncio.sleep(0.01)
        for task in later, batch, *member.first:
            task.cancel()
        member.propose(b"kept 0")
        assert await member.sent() == []
        member.engine.commit(*member.engine.batches[0])
        assert await member.sent() == [b"kept 0"]


@simulated
async def test_lost_commands_stop_counting_after_five_seconds():
    async with Stalled() as member:
        member.propose(b"next 0")
        await asyncio.sleep(4.5)
        assert await member.sent() == []
        await asyncio.sleep(0.6)
        assert await member.sent() == [b"next 0"]


@simulated
async def test_uncommitted_commands_stop_counting_with_a_new_leader():
    async with Stalled() as member:
        member.propose(b"next 0")
        await asyncio.sleep(0.01)
        member.engine.lead("two")
        await asyncio.sleep(0.5)
        assert await member.sent() == [b"next 0"]


@simulated
async def test_without_a_leader_a_new_command_does_not_wait_for_the_window():
    async with Stalled() as member:
        member.propose(b"earlier 0")
        await asyncio.sleep(0.01)
        member.engine.lead(None)
        task = member.propose(b"new 0", leader_timeout_s=0)
        assert await member.sent() == [b"new 0"]
        member.engine.refuse(NotLeader(None))
        with pytest.raises(NotLeader):
            await task
        assert member.node.status().pending_proposals == START + 1


@simulated
async def test_the_commands_behind_a_lost_one_return_to_their_caller_with_it():
    async with Stalled() as member:
        batch = asyncio.create_task(member.node.propose_batch([b"last 0"]))
        await asyncio.sleep(0.01)
        member.engine.refuse(OutcomeUnknown("the leader did not answer"))
        assert [*map(type, await batch)] == [ProposalDropped]
        assert await member.sent() == []


@pytest.mark.parametrize(
    ("times", "calls", "is_overloaded"), [(1, 1000, False), (20, 1, False), (20, 4, True)]
)
@simulated
async def test_only_lasting_cancellations_count_as_an_overload(times, calls, is_overloaded):
    async with Group() as group:
        burst = asyncio.ensure_future(group.gather(130, 0.05))
        await asyncio.sleep(5 - times / 5)
        for _ in range(times):
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(group.gather(calls, 0), 0.2)
        assert bool(group.nodes[0].status().problems) == is_overloaded
        assert (await burst == {"Applied": 130}) != is_overloaded


@simulated
async def test_callers_that_cancel_shortly_before_their_timeout_get_results():
    async with Group() as group:
        calls = []
        for _ in range(1500):
            calls.append(asyncio.ensure_future(asyncio.wait_for(group.call(0.1), 6.2)))
            await asyncio.sleep(0.02)
        await asyncio.gather(*calls, return_exceptions=True)
        assert group.rate(15, 30) > 7


@simulated
async def test_a_full_queue_does_not_shed_the_commands_in_it(monkeypatch):
    monkeypatch.setattr(node_module, "PROPOSALS_PENDING_MAX", 130)
    async with Group() as group:
        burst = asyncio.ensure_future(group.gather(130, 0.05))
        await asyncio.sleep(5)
        assert (await group.gather(200, 0))["QueueFull"]
        assert await burst == {"Applied": 130}


@simulated
async def test_the_batches_of_proxies_leave_room_for_other_callers(monkeypatch):
    monkeypatch.setattr(node_module, "PROPOSALS_PENDING_MAX", 20)
    monkeypatch.setattr(node_module, "BATCHED_MAX", 100)
    async with Group() as group:
        (node,) = group.nodes

        def batch():
            return node.propose_batch([b"work 0"] * 50, _is_one_request=True)

        for _ in range(2):  # the room is returned
            *fitting, single, last = await asyncio.gather(batch(), batch(), group.call(0), batch())
            assert {type(each).__name__ for them in fitting for each in them} == {single}
            assert (single, type(last[-1])) == ("Applied", QueueFull)


@simulated
async def test_the_status_shows_the_queue_and_the_window():
    async with Stalled() as member:
        member.propose(b"next 0")
        await asyncio.sleep(0.01)
        status = member.node.status()
        assert (status.waiting_commands, status.window, status.rejected_commands) == (1, START, 0)


@pytest.mark.slow_variants
@pytest.mark.parametrize(
    ("rate", "commit_s", "count", "seconds"),
    [(20, 0.3, 20, 0.2), (100, 0.03, 20, 0.1), (600, 0.03, 1, 0.5)],
)
@simulated
async def test_renewals_do_not_starve_slow_commands(rate, commit_s, count, seconds):
    async with Group(1, commit_s) as group:
        proposals = group.nodes[0]._proposals
        group.reveal_costs()
        renewals = asyncio.create_task(group.offer(rate, 8, 0, kind="renew"))
        await asyncio.sleep(1.001)
        assert await group.gather(count, seconds) == {"Applied": count}
        await renewals
        assert not (proposals.window.overtaking or proposals.window.unapplied)


@simulated
async def test_waiting_commands_do_not_overtake_the_retry_of_dropped_ones():
    async with Stalled() as member:
        member.propose(b"last 0")
        await asyncio.sleep(0.01)
        member.engine.lead("two")
        member.engine.refuse(ProposalDropped("the leader changed"))
        assert await member.sent() == [b"first%d 0" % n for n in range(START)]
        member.engine.commit(*member.engine.batches[1])
        assert (await member.sent())[START:] == [b"last 0"]


@simulated
async def test_a_snapshot_ends_only_the_calls_that_were_sent():
    async with Stalled() as member:
        member.engine.commit(*member.engine.batches[0])
        member.node._applier.scheduler.clear()  # as if the batch were still waiting
        waiting = member.propose(b"next 0")
        await asyncio.sleep(0)
        run_steps(member.node.restore_steps(Position(100, 1), []))
        await asyncio.sleep(0.1)
        assert all(isinstance(each.exception(), OutcomeUnknown) for each in member.first)
        assert await member.sent() == [b"next 0"]
        assert not waiting.done()


@simulated
async def test_waiting_commands_keep_their_places_during_a_pause():
    async with Stalled() as member:
        proposals = member.node._proposals
        member.propose(b"patient 0", 60)
        hurried = member.propose(b"hurried 0", 1)
        await asyncio.sleep(0.01)
        proposals.refusal = lambda: "the member is paused"
        await asyncio.sleep(6)
        assert await member.sent() == []
        assert str(hurried.exception()) == "the member is paused"
        proposals.refusal = None
        await asyncio.sleep(0.1)
        assert await member.sent() == [b"patient 0"]


@simulated
async def test_the_limits_reject_commands_immediately_but_leave_room_for_renewals(monkeypatch):
    monkeypatch.setattr(flow_control, "WAITING_BYTES_MAX", 1000)
    monkeypatch.setattr(node_module, "PROPOSALS_PENDING_MAX", START + 3)
    async with Stalled() as member:
        began_s = time.monotonic()
        fits, too_large = (member.propose(b"large 0" + b" " * 600) for _ in range(2))
        with pytest.raises(QueueFull, match="MiB"):
            await too_large
        tasks = [member.propose(b"small 0") for _ in range(3)]
        with pytest.raises(QueueFull, match="pending"):
            await tasks[-1]
        assert time.monotonic() < began_s + 0.001
        member.propose(b"renew 0")
        assert await member.sent() == [b"renew 0"]
        assert not any(each.done() for each in (fits, *tasks[:2]))


@simulated
async def test_a_release_waits_for_its_turn_but_is_not_shed():
    async with Group() as group:
        load = asyncio.ensure_future(group.offer(100, 20, 0.05))
        await asyncio.sleep(10)
        assert await group.offer(5, 8, 0, kind="release") == {"Applied": 40}
        await load
        numbers = [
            int(name.lstrip(string.ascii_lowercase)) for name in group.nodes[0].machine.applied
        ]
        assert numbers == sorted(numbers)


@simulated
async def test_the_status_has_a_warning_until_ten_seconds_after_the_last_rejection():
    async with Group() as group:
        (node,), outcomes = group.nodes, await group.gather(1000, 0.05)
        assert [each.code for each in node.status().problems] == [Code.OVERLOADED]
        assert node.status().problems[0].is_warning
        assert node.status().rejected_commands == outcomes["QueueFull"] > 800
        await asyncio.sleep(10.1)
        assert node.status().problems == ()


@simulated
async def test_a_shutdown_sends_the_waiting_commands_of_a_burst():
    async with Group() as group:
        burst = asyncio.ensure_future(group.gather(300, 0.01))
        await asyncio.sleep(0.1)
        assert await group.call(0, timeout_s=0.3) == "QueueFull"
        await group.nodes[0].stop()
        assert group.index == 300
        await burst


@simulated
async def test_an_overloaded_member_rejects_its_waiting_commands_at_a_shutdown():
    async with Group() as group:
        load = asyncio.ensure_future(group.offer(200, 9, 0.05))
        await asyncio.sleep(9.1)
        began_s = group.now_s
        await group.nodes[0].stop()
        assert (await load)["ProposalDropped"] > 900
        assert group.now_s < began_s + 1


@simulated
async def test_stalled_commits_do_not_delay_a_shutdown_for_long():
    async with Stalled() as member:
        waiting, began_s = member.propose(b"next 0"), time.monotonic()
        await asyncio.sleep(0.01)
    assert type(waiting.exception()) is ProposalDropped
    assert time.monotonic() < began_s + 2.5
