"""The checkpoint of a member with machines on disk."""

from consensus import MachineSet, Node, proxy
from consensus.engines.native import NativeEngine
from consensus.group.durable import read_checkpoint
from consensus.launcher.ports import free_addresses
from consensus.statemachine import run_steps
from statemachines import Counter, SqliteMachine
from tests.waiting import wait_until


async def test_a_restore_at_the_same_index_replaces_the_checkpoint(tmp_path):
    machines = MachineSet(count=(counter := Counter()), db=SqliteMachine())
    async with Node(machines, NativeEngine("a", {"a": free_addresses(1)[0]}, tmp_path)) as node:
        await proxy(node, Counter, "count").add.aio(1)
        await wait_until(lambda: node.position().index == 1)
        before = read_checkpoint(tmp_path)
        counter.reset()
        position, snapshot = await node.take_snapshot()
        run_steps(node.restore_steps(position, snapshot.chunks()))
        snapshot.release()
        assert read_checkpoint(tmp_path) is None
        await wait_until(lambda: node.position().index == 1)
        assert read_checkpoint(tmp_path).chunks != before.chunks
