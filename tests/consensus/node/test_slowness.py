"""A node reports why it is slow, but not while it catches up."""

import asyncio
import random
from concurrent.futures import Future
from types import SimpleNamespace

import pytest

from consensus import Node, Proposal, ProposalId
from consensus.machines.outcomes import large
from consensus.node import slowness
from consensus.node.slowness import SAMPLE_S, SLOW_S, Slowness, _Sample
from consensus.problems import Code
from consensus.runtime.stats import EngineStats
from consensus.testing import RecordingMachine
from tests.consensus.node.scripted import ScriptedEngine
from tests.consensus.node.simulated import simulated

RATE = 1000
"""The commands that the machine applies in a second."""


def verdicts(monkeypatch, seed, backlog_s, load, *, in_one_batch=False):
    """Return for each sample of a minute whether a member with that share of load is slow."""
    chance = random.Random(seed)
    engine = SimpleNamespace(node_id="a", election_timeout_s=1, scaled_timeout_s=float)
    watch = Slowness(engine, None)
    due, applied, found = 1, 1, []
    for number in range(int(60 / SAMPLE_S)):
        due += int(RATE * SAMPLE_S * load * chance.uniform(0.5, 1.5))
        due += backlog_s * RATE // 4 * (2 <= number < 6)  # the leader connects, and sends the log
        applied = min(due, applied + int(RATE * SAMPLE_S))
        running = backlog_s * RATE * (in_one_batch and number >= 2 and applied < backlog_s * RATE)
        shown = 1 if running else applied
        sample = _Sample(number * SAMPLE_S, due, shown, running, applied < due, None, False, 0, 0)
        monkeypatch.setattr(slowness, "_sample_of", lambda *_, sample=sample: sample)
        watch._sample()
        watch._timer.cancel()
        found.append(bool(watch.cause))
    return found


@pytest.mark.parametrize("load", [0, 0.3, 0.8])
@pytest.mark.parametrize("in_one_batch", [False, True])
async def test_a_member_that_catches_up_after_a_restart_is_not_slow(
    monkeypatch, load, in_one_batch
):
    for seed in range(5):
        assert not any(verdicts(monkeypatch, seed, 10 + 10 * seed, load, in_one_batch=in_one_batch))


@pytest.mark.parametrize("load", [1.2, 2, 10])
async def test_a_member_that_falls_behind_stays_slow(monkeypatch, load):
    for seed in range(5):
        found = verdicts(monkeypatch, seed, 10 * seed, load)
        assert all(found[found.index(True) :])


async def test_a_blocked_member_stays_slow_when_its_blocks_get_longer(monkeypatch):
    engine = SimpleNamespace(node_id="a", election_timeout_s=1, scaled_timeout_s=float)
    watch, causes = Slowness(engine, None), {}
    for time_s in 0, 2, 4, 8, 14, 20, *(20 + n * SAMPLE_S for n in range(1, 45)), 40:
        sample = _Sample(time_s, 1, 1, 0, False, None, False, 0, 0)
        monkeypatch.setattr(slowness, "_sample_of", lambda *_, sample=sample: sample)
        watch._sample()
        watch._timer.cancel()
        causes[time_s] = watch.cause
    assert causes[8] == causes[14] == causes[20] == "commands"
    assert causes[31] == causes[40] == "", "it has recovered, and one pause is no problem"


@pytest.fixture(autouse=True)
def enough_descriptors(monkeypatch):
    """The process remembers the shortages of other tests."""
    monkeypatch.setattr(slowness, "lacks_descriptors", lambda: False)


def after(seconds):
    asyncio.get_running_loop().call_later(seconds, (done := Future()).set_result, None)
    return done


class InSteps(RecordingMachine):
    """Applies 20 commands a second, each in its own step."""

    calls = 0

    def apply_steps(self, entries):
        for _ in entries:
            yield after(0.05)
        return self.apply_batch(entries)


class InThread(InSteps):
    """Applies as many in one step, and counts them like an on-disk ``MethodMachine``."""

    def apply_steps(self, entries):
        def count():
            self.calls += 1

        for number in range(len(entries)):
            asyncio.get_running_loop().call_later(0.05 * number, count)
        yield after(0.05 * len(entries))
        return self.apply_batch(entries)


class Hung(InSteps):
    def apply_steps(self, entries):
        yield Future()


class Polling(InSteps):
    def apply_steps(self, entries):
        while True:
            yield after(0.05)


def commit(engine, count):
    engine.commit(*(Proposal(ProposalId(1, 2, engine.index + at), 0, b"") for at in range(count)))


@pytest.mark.parametrize(
    ("kind", "per_second", "is_slow"),
    [
        *((kind, rate, rate > 20) for kind in (InSteps, InThread) for rate in (0, 10, 40)),
        (Hung, 0, True),
        (Polling, 0, True),
    ],
)
@simulated
async def test_a_long_batch_is_excused_only_while_the_backlog_shrinks(kind, per_second, is_slow):
    machine, engine = kind(), ScriptedEngine()
    async with Node(machine, engine) as node:
        node._layer.applied_calls = lambda: machine.calls
        commit(engine, 300)
        for _ in range(250):
            await asyncio.sleep(0.1)
            commit(engine, per_second // 10)
            assert is_slow or not node.status().problems
        assert node.status().slow_cause == ("commands" if is_slow else "")


@pytest.mark.parametrize("cause", ["disk", "descriptors"])
@simulated
async def test_a_bare_node_logs_a_cause_once_and_shows_it_while_it_lasts(
    cause, monkeypatch, caplog
):
    engine = ScriptedEngine()
    async with Node(RecordingMachine(), engine) as node:
        with monkeypatch.context() as patch:
            if cause == "disk":
                patch.setattr(engine, "stats", lambda: EngineStats(unsynced_s=SLOW_S))
            else:
                patch.setattr(slowness, "lacks_descriptors", lambda: True)
            await asyncio.sleep(SLOW_S)
        (problem,) = node.status().problems
        assert (problem.code, node.status().slow_cause) == (Code.MEMBER_SLOW, cause)
        assert cause in problem.text and caplog.text.count(problem.text) == 1
        await asyncio.sleep(2 * SLOW_S)
        assert (node.status().problems, node.status().slow_cause) == ((), "")


@pytest.mark.parametrize("halts", [False, True])
@simulated
async def test_a_node_that_has_ended_is_not_slow(halts):
    engine = ScriptedEngine()
    async with Node(Hung(), engine) as node:
        commit(engine, 1)
        await asyncio.sleep(2 * SLOW_S)
        assert node.status().slow_cause
        if halts:
            node.halt("the disk is full")
        else:
            await node.stop()
        await asyncio.sleep(2 * SLOW_S)
        assert not node.status().slow_cause


def not_implemented():
    raise NotImplementedError


@pytest.mark.parametrize("stats", [not_implemented, dict, {"sent": 0}])
@simulated
async def test_an_engine_needs_no_working_statistics(stats):
    engine = ScriptedEngine()
    engine.stats = stats
    async with Node(Hung(), engine) as node:
        commit(engine, 1)
        await asyncio.sleep(2 * SLOW_S)
        assert node.status().slow_cause == "commands"


@pytest.mark.parametrize("kind", [InSteps, Hung, Polling])
@simulated
async def test_a_shutdown_ends_while_commands_keep_arriving(kind, monkeypatch):
    monkeypatch.setattr(large, "time", SimpleNamespace(thread_time=float))  # an idle event loop
    engine = ScriptedEngine()
    node = Node(kind(), engine, compare=True)
    await node.start()
    node.group.attachment.may_save = lambda: True  # as if the engine had a data directory
    commit(engine, 900)  # one batch that takes longer than SAVE_TIMEOUT_S
    stopping = asyncio.create_task(node.stop())
    for _ in range(100):
        await asyncio.sleep(1)
        commit(engine, 40)
    has_stopped = stopping.done()
    node.halt("the test is over")
    await stopping
    assert has_stopped
    assert (node.status().applied_index >= 900) == (kind is InSteps)
