"""A member takes the leader's state: on request, when it is rebuilt, and when it joins."""

from __future__ import annotations

import asyncio
from pathlib import Path
from unittest.mock import Mock

import pytest

from consensus import Node
from consensus.engine import REBUILD_REQUESTED
from consensus.engines.native import NativeEngine
from consensus.engines.native.startup.startup import REPLACING
from consensus.errors import StateUnavailable, Unsupported
from consensus.statemachine import StateSnapshot
from consensus.testing.machines import RecordingMachine
from consensus.types import AddMember, Entry
from statemachines import Counter
from tests.consensus.engines.native.groups import NAMES, PATIENCE_S, Group, group
from tests.interop import free_ports
from tests.waiting import wait_until

pytestmark = pytest.mark.slow


class Faulty(RecordingMachine):
    """Records other commands than it receives while ``differs`` is set."""

    differs = False
    can_snapshot = True
    delays = 2

    def apply(self, entry: Entry) -> int:
        return super().apply(entry._replace(command=b"?") if self.differs else entry)

    def state_hash(self) -> bytes:
        return b"\n".join(self.commands)

    def snapshot(self) -> StateSnapshot:
        if self.delays:
            self.delays -= 1
            raise StateUnavailable("in a moment")
        if not self.can_snapshot:
            raise NotImplementedError
        return super().snapshot()


def machine(running: Group, name: str) -> Faulty:
    found = running.nodes[name].machine
    assert isinstance(found, Faulty)
    return found


def other_code(name: str) -> Faulty:
    changed = Faulty()
    changed.differs = True
    return changed


async def diverge(running: Group, name: str) -> int:
    machine(running, name).differs = True
    await running.propose(3)
    index = await running.nodes[name].read_index(PATIENCE_S)
    machine(running, name).differs = False
    return index


@pytest.mark.parametrize("leads", [False, True])
async def test_a_requested_state_replaces_the_machine_for_good(tmp_path: Path, leads: bool) -> None:
    async with group(tmp_path, machine=lambda name: Faulty()) as running:
        name = await running.led() if leads else await running.follower()
        index = await diverge(running, name)
        load = asyncio.create_task(running.propose(30))
        await asyncio.wait_for(running.engine(name).request_state(index), PATIENCE_S)
        await load
        await running.propose(1)
        await running.caught_up()
        await asyncio.wait_for(running.engine(name).request_state(index), PATIENCE_S)
        await running.stop(name)
        running.machine = other_code
        await running.start(name)
        await running.caught_up()


async def test_a_start_repeats_an_interrupted_restore_without_other_members(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with group(tmp_path, machine=lambda name: Faulty()) as running:
        name = await running.follower()
        index = await diverge(running, name)
        leader = await running.led()
        await running.nodes[leader].read_index(PATIENCE_S)
        commands = list(machine(running, leader).commands)
        monkeypatch.setattr(machine(running, name), "restore_steps", Mock(side_effect=MemoryError))
        running.engine(name).member.driver.request_state(index)
        await asyncio.wait_for(running.nodes[name].wait_halted(), PATIENCE_S)
        for each in NAMES:
            await running.stop(each)
        running.machine = other_code
        await running.start(name)
        assert machine(running, name).commands == commands


async def test_a_member_votes_while_no_state_can_be_sent(tmp_path: Path) -> None:
    async with group(tmp_path, machine=lambda name: Faulty()) as running:
        name = await running.follower()
        index = await diverge(running, name)
        for each in NAMES:
            machine(running, each).can_snapshot = False
        request = asyncio.create_task(running.engine(name).request_state(index))
        await running.stop(next(each for each in NAMES if each != name))
        await running.propose(2)
        assert not request.done()
        for each in running.nodes:
            machine(running, each).can_snapshot = True
        await asyncio.wait_for(request, PATIENCE_S)
        await running.caught_up()


async def test_the_only_voter_cannot_request_a_state(tmp_path: Path) -> None:
    engine = NativeEngine("a", {"a": f"127.0.0.1:{free_ports(1)[0]}"}, tmp_path)
    async with Node(Faulty(), engine):
        with pytest.raises(Unsupported, match="only voter"):
            await engine.request_state(0)


@pytest.mark.parametrize("commands", [0, 3])
async def test_a_rebuilt_member_keeps_its_vote_and_replays_nothing(
    tmp_path: Path, commands: int
) -> None:
    async with group(tmp_path, machine=lambda name: Faulty()) as running:
        await running.propose(commands)
        name = await running.follower()
        running.nodes[name].rebuild("A test asked for it.")
        await running.stop(name)
        # Without its vote, the two that remain could not elect a leader.
        await running.stop(await running.led())
        running.machine = other_code
        await running.start(name)
        await wait_until(lambda: running.engine(name).has_state, PATIENCE_S, "it has a state")
        await running.caught_up()


@pytest.mark.parametrize("can_snapshot", [True, False])
async def test_a_new_member_gets_the_log_only_if_there_is_no_snapshot(
    tmp_path: Path, can_snapshot: bool
) -> None:
    async with group(tmp_path, machine=lambda name: Faulty()) as running:
        await running.propose(3)
        for each in NAMES:
            machine(running, each).can_snapshot = can_snapshot
        running.addresses["dan"] = address = f"127.0.0.1:{free_ports(1)[0]}"
        leader = running.nodes[await running.led()]
        running.settings["join"] = True
        running.machine = other_code if can_snapshot else running.machine
        await running.start("dan")
        assert not running.engine("dan").has_state
        await leader.change_membership([AddMember("dan", address, learner=True)], PATIENCE_S)
        await wait_until(lambda: running.engine("dan").has_state, PATIENCE_S, "it has a state")
        for each in NAMES:
            machine(running, each).can_snapshot = True
        await running.caught_up()


async def test_the_last_member_keeps_its_state_after_a_requested_rebuild(tmp_path: Path) -> None:
    """The other members can be removed between the request and the member's next start."""
    addresses = {"a": f"127.0.0.1:{free_ports(1)[0]}"}
    async with Node(Counter(), NativeEngine("a", addresses, tmp_path)) as node:
        await node.propose(Counter.encode("add", amount=5), PATIENCE_S)
        node.rebuild(REBUILD_REQUESTED)
        assert node.wants_restart
    async with Node(Counter(), NativeEngine("a", addresses, tmp_path)) as node:
        assert (await node.propose(Counter.encode("add", amount=1), PATIENCE_S)).result == 6


async def test_a_learner_of_a_single_voter_is_rebuilt(tmp_path: Path) -> None:
    addresses = dict(zip("ab", (f"127.0.0.1:{port}" for port in free_ports(2)), strict=True))
    voter = Node(Counter(), NativeEngine("a", {"a": addresses["a"]}, tmp_path / "a"))

    def learner() -> Node:
        return Node(Counter(), NativeEngine("b", addresses, tmp_path / "b", join=True))

    async with voter:
        await voter.propose(Counter.encode("add", amount=5), PATIENCE_S)
        async with learner() as node:
            await voter.change_membership([AddMember("b", addresses["b"], learner=True)])
            await wait_until(lambda: node.status().applied_index > 0, PATIENCE_S)
            node.rebuild(REBUILD_REQUESTED)
            assert node.wants_restart
        async with learner() as node:
            await wait_until(lambda: node.status().applied_index > 0, PATIENCE_S)
            assert await node.query(Counter.encode("read"), timeout_s=PATIENCE_S) == 5


async def test_a_damaged_snapshot_does_not_hide_the_one_that_arrives(tmp_path: Path) -> None:
    async with group(tmp_path, machine=lambda name: Faulty()) as running:
        await running.propose(3)
        name = await running.follower()
        engine = running.engine(name)
        await running.stop(name)
        damaged = engine.data_directory / "snap" / f"{1000:020}-{1:020}.snap"
        damaged.write_bytes(bytes(100))
        await running.start(name)
        await wait_until(lambda: running.engine(name).has_state, PATIENCE_S, "it has a state")
        await running.caught_up()
        await running.stop(name)
        await running.start(name)
        assert not running.engine(name).member.driver.damage
        assert damaged.with_suffix(".snap.damaged").read_bytes() == bytes(100)


async def test_an_old_snapshot_is_not_taken_for_a_damaged_received_one(tmp_path: Path) -> None:
    async with group(tmp_path, machine=lambda name: Faulty()) as running:
        await running.propose(3)
        name = await running.follower()
        engine = running.engine(name)
        await diverge(running, name)
        machine(running, name).delays = 0
        await engine.save_snapshot()
        engine.distrust(REPLACING)
        for each in NAMES:
            await running.stop(each)
        (engine.data_directory / "snap" / f"{1000:020}-{1:020}.snap").write_bytes(bytes(100))
        for _ in range(2):
            await running.start(name)
            assert not machine(running, name).commands
            await running.stop(name)
