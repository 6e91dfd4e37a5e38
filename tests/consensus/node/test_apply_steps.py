"""A machine that applies a batch in several steps."""

from __future__ import annotations

import asyncio
from collections.abc import Generator, Sequence
from typing import Any

import pytest

from consensus import Entry, Node, Position, Proposal, ProposalId
from consensus.engines.local import LocalEngine, LocalLog
from consensus.errors import ReadFailed, SnapshotFailed
from consensus.testing import RecordingMachine
from tests.consensus.node.scripted import ScriptedEngine
from tests.waiting import wait_until


class SteppingMachine(RecordingMachine):
    """Takes steps without end while ``held``, and then three more for each batch."""

    held = True
    abandoned = False

    def apply_steps(self, entries: Sequence[Entry]) -> Generator[None, None, list[Any]]:
        try:
            while self.held:
                yield
            yield from (None, None, None)
        except GeneratorExit:
            self.abandoned = True
            raise
        if entries[0].command == b"fail":
            raise RuntimeError("in a later step")
        return self.apply_batch(entries)


def commit(engine: ScriptedEngine, *commands: bytes) -> None:
    for command in commands:
        engine.commit(Proposal(ProposalId(1, 2, engine.index), 0, command))


async def test_a_read_behind_a_long_command_names_that_cause() -> None:
    machine = SteppingMachine()
    async with Node(machine, LocalEngine("a", LocalLog())) as node:
        proposed = asyncio.create_task(node.propose(b"long"))
        await wait_until(lambda: bool(node.unapplied()))
        with pytest.raises(ReadFailed, match="has not applied earlier commands"):
            await node.read_index(0.2)
        machine.held = False
        await proposed


async def test_later_batches_and_requests_to_the_leader_wait_while_the_loop_runs() -> None:
    machine, engine = SteppingMachine(), ScriptedEngine()

    async def answer(_: bytes) -> bytes:
        return b"".join(machine.commands)

    async with Node(machine, engine, answer=answer) as node:
        commit(engine, b"a", b"b")
        asking = asyncio.create_task(node.ask_leader(b""))
        await wait_until(lambda: bool(engine.asked))
        assert node.status().applied_index == 0
        machine.held = False
        assert await asking == b"ab"


async def test_a_snapshot_completes_the_batch() -> None:
    machine, engine = SteppingMachine(), ScriptedEngine()
    async with Node(machine, engine) as node:
        commit(engine, b"a", b"b")
        machine.held = False
        position, snapshot = node.snapshot()
        copy = RecordingMachine()
        copy.restore(b"".join(snapshot.chunks()))
        assert (position.index, copy.commands) == (1, [b"a"])
        await node.wait_applied(2)


async def test_a_restore_and_a_stop_abandon_the_batch() -> None:
    machine, engine = SteppingMachine(), ScriptedEngine()
    async with Node(machine, engine) as node:
        commit(engine, b"a", b"b")
        list(node.restore_steps(Position(2, 1, 0), RecordingMachine().snapshot().chunks()))
        assert machine.abandoned
        machine.abandoned = False
        commit(engine, b"c")
    assert machine.abandoned
    assert machine.commands == []


async def test_an_exception_in_a_later_step_halts_the_node() -> None:
    machine, engine = SteppingMachine(), ScriptedEngine()
    async with Node(machine, engine) as node:
        commit(engine, b"fail", b"b")
        machine.held = False
        assert "in a later step" in await node.wait_halted()
    assert machine.commands == []


async def test_a_node_that_halted_within_a_batch_makes_no_snapshot() -> None:
    engine = ScriptedEngine()
    async with Node(SteppingMachine(), engine) as node:
        commit(engine, b"a")
        node.halt("the disk is full")
        with pytest.raises(SnapshotFailed):
            node.snapshot()
