"""Long work of a machine leaves the event loop free."""

import asyncio
import time
from concurrent.futures import Future

import pytest

from consensus import Consistency, MachineSet, MethodMachine, Node, ReadFailed, command, query
from consensus.engines.local import LocalEngine
from consensus.testing.machines import RecordingMachine
from tests.waiting import wait_until


class Work(MethodMachine):
    done = 0

    @command
    def compute(self):
        end_s = time.monotonic() + 0.002  # raftyard: allow
        while time.monotonic() < end_s:  # raftyard: allow
            pass
        self.done += 1

    @query
    def read(self):
        return self.done


@pytest.mark.parametrize("names", ["aa", "ab"])
async def test_queries_run_during_a_burst(names):
    async with Node(MachineSet(a=Work(), b=Work()), LocalEngine()) as node:
        commands = [f"{name} ".encode() + Work.encode("compute") for name in names * 30]
        burst, seen = asyncio.create_task(node.propose_batch(commands)), set()
        while not burst.done():
            seen.add(await node.query(b"a " + Work.encode("read"), Consistency.SERIALIZABLE))
            await asyncio.sleep(0)
    assert len(seen) > 5


class Threaded(RecordingMachine):
    def __init__(self):
        super().__init__()
        self.waiting = []

    def apply_steps(self, entries):
        self.waiting.append(Future())
        yield self.waiting[-1]
        return self.apply_batch(entries)

    def query(self, request):
        return request


async def test_a_snapshot_waits_for_the_running_batch_and_precedes_the_next():
    async def snapshot_for_engine():
        await node.between_batches()
        return node.snapshot()

    async with Node(machine := Threaded(), LocalEngine()) as node:
        calls = []
        for _ in range(3):
            calls.append(asyncio.create_task(node.propose(b"x")))
            await wait_until(lambda: len(node.unapplied()) == len(calls))
        snapshots = asyncio.gather(snapshot_for_engine(), node.take_snapshot())
        machine.waiting[0].set_result(None)
        assert [position.index for position, _ in await snapshots] == [1, 1]
        await wait_until(lambda: len(machine.waiting) == 2)
        machine.waiting[1].set_result(None)  # the waiting commands form one batch
        assert [applied.index for applied in await asyncio.gather(*calls)] == [1, 2, 3]


async def test_a_restore_lets_a_batch_in_another_thread_finish():
    async with Node(machine := Threaded(), LocalEngine()) as node:
        position, snapshot = node.snapshot()
        call = asyncio.create_task(node.propose(b"x"))
        await wait_until(lambda: bool(machine.waiting))
        steps = node.restore_steps(position, snapshot.chunks())
        next(steps).set_result(None)
        list(steps)
        assert (await call).index == 1


async def test_a_query_in_another_thread_has_a_timeout():
    async with Node(Threaded(), LocalEngine()) as node:
        with pytest.raises(ReadFailed, match="did not end"):
            await node.query(Future(), "serializable", timeout_s=0.01)


async def test_a_consistency_as_text_is_converted_or_refused():
    async with Node(Work(), engine := LocalEngine()) as node:
        engine.cut()
        with pytest.raises(ReadFailed):
            await node.query(Work.encode("read"), "linearizable")
        with pytest.raises(ValueError, match="strong"):
            await node.query(Work.encode("read"), "strong")
