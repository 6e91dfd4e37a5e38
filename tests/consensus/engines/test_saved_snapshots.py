"""Snapshots on request, and restores that wait for a future, on every engine."""

from __future__ import annotations

import asyncio
from concurrent.futures import Future

import pytest

from consensus.engines.pysyncobj import PySyncObjEngine
from consensus.errors import SnapshotFailed
from consensus.testing.engines import RunningNodes, commands_of, propose_numbers
from consensus.testing.machines import RecordingMachine
from tests.consensus.testing.groups import LocalGroup, LoopbackGroup, NativeGroup

pytestmark = pytest.mark.slow

GROUPS = {
    "local": lambda directory: LocalGroup(),
    "native": lambda directory: NativeGroup(directory, 20),
    "pysyncobj": lambda directory: LoopbackGroup(PySyncObjEngine, directory, 20),
}


class WaitingMachine(RecordingMachine):
    """Its restore waits for a future that only a running event loop finishes."""

    def restore_steps(self, chunks, position):
        future = Future()
        asyncio.get_running_loop().call_later(0.02, future.set_result, None)
        yield future
        assert future.done()
        yield from super().restore_steps(chunks, position)


@pytest.fixture(params=GROUPS)
async def cluster(request, tmp_path):
    cluster = RunningNodes(GROUPS[request.param](tmp_path), tmp_path)
    try:
        await cluster.start_all()
        await propose_numbers(cluster.leader(), 1, 2, 3)
        await cluster.caught_up(3)
        yield cluster
    finally:
        for node in cluster.nodes.values():
            await node.stop()


async def test_next_start_uses_the_saved_snapshot(cluster, monkeypatch):
    node = cluster.nodes["ann"]
    with monkeypatch.context() as patch:
        patch.setattr(node.machine, "snapshot", lambda: 1 / 0)
        with pytest.raises(SnapshotFailed, match="ZeroDivisionError"):
            await node.engine.save_snapshot()
    await node.engine.save_snapshot()
    await node.stop()
    with pytest.raises(SnapshotFailed):
        await node.engine.save_snapshot()
    machine = WaitingMachine()
    await cluster.start("ann", machine)
    assert (machine.commands, machine.entries) == (commands_of(1, 2, 3), [])


async def test_received_snapshot_waits_for_futures(cluster):
    name = await cluster.stop_follower()
    await propose_numbers(await cluster.agree(), *range(60))
    await cluster.caught_up(63)
    for node in cluster.nodes.values():
        await node.engine.save_snapshot()
    await propose_numbers(await cluster.agree(), 60)
    machine = WaitingMachine()
    await cluster.start(name, machine)
    await cluster.caught_up(64)
    assert machine.restored
