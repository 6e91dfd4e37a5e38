"""Tries the pending scripts and migrations of a program on a temporary copy of a backup."""

from __future__ import annotations

import asyncio
import json
import tempfile
from collections.abc import Collection
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from consensus.backup.file import open_backup, storage_errors
from consensus.backup.history import StoredState
from consensus.backup.replay_node import ReplayNode
from consensus.machines.adapter import adapter_of
from consensus.machines.durable import DurableAdapter, durable_adapters
from consensus.machines.machine_record import FILE_NAME
from consensus.machines.machine_set import MachineSet
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.router import Router
from consensus.statemachine import StateMachine
from consensus.types import Entry, Position


class MigrationTrial(NamedTuple):
    """The problems that members would report, and whether all migrations have succeeded."""

    problems: list[str]
    is_complete: bool


def try_migrations(
    machine: StateMachine, path: Path, skip_calls: Collection[str]
) -> MigrationTrial:
    """Migrate the backup at ``path`` as a switch does, in other instances than ``machine``.

    Raises:
        ConsensusError: the trial has no result, for example because the disk is full.
    """
    parts = machine.machines if isinstance(machine, MachineSet) else {"": machine}
    copies = {name: copy for name, part in parts.items() if (copy := _copy_of(part)) is not None}
    if not any(map(_has_migrations, copies.values())):
        return MigrationTrial([], is_complete=True)
    program = copies[""] if "" in copies else MachineSet(**copies)
    skipped = [*skip_calls, *(parts.keys() - copies.keys())]
    if asyncio._get_running_loop() is None:  # Ctrl-C and a debugger reach the caller's thread
        return _run_trial(program, path, skipped)
    with ThreadPoolExecutor(1, "raftyard-check") as thread:
        return thread.submit(_run_trial, program, path, skipped).result()


def _copy_of(machine: StateMachine) -> StateMachine | None:
    """Return a new instance, unless that could use the files of a member."""
    adapter = adapter_of(machine)
    if not isinstance(adapter, MethodAdapter):
        return None
    return None if adapter.is_durable and not adapter.own.open_storage else adapter.create()


def _has_migrations(machine: StateMachine) -> bool:
    adapter = adapter_of(machine)
    if isinstance(adapter, DurableAdapter):  # only its open store knows the pending scripts
        return True
    return isinstance(adapter, MethodAdapter) and adapter.versions.declared > 1


def _run_trial(machine: StateMachine, path: Path, skip_calls: list[str]) -> MigrationTrial:
    with (
        open_backup(path) as backup,
        storage_errors("cannot copy the data to the temporary directory"),
        tempfile.TemporaryDirectory(prefix="raftyard-") as directory,
        asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner,
    ):
        info = backup.info
        if info.machine is not None:
            Path(directory, FILE_NAME).write_text(json.dumps(info.machine))
        state = StoredState(Position(info.index, info.term, info.clock_ms), backup.chunks)
        node = ReplayNode(machine, Path(directory), state, skip_calls)
        try:
            runner.run(node.start())
            return runner.run(_migrate(node))
        finally:
            runner.run(node.stop())


async def _migrate(node: ReplayNode) -> MigrationTrial:
    """Apply the migrations until none is left, or one has failed or has no effect."""
    node.forget_verdicts()
    admission = node.group.admission
    previous = None
    while (command := admission.next_migration()) and command != previous:
        applied = node.applied
        clock_ms = applied.clock_ms or node.clock_ms()
        entry = Entry(max(1, applied.term), applied.index + 1, clock_ms, command)
        await node.apply_entries([entry])
        previous = command
    return MigrationTrial(_problems(node.group.router), not admission.needs_migration())


def _problems(router: Router) -> list[str]:
    problems: list[str] = []
    for adapter in durable_adapters(router.adapters).values():
        problems += adapter.store.problems()
    for versions in router.versions.values():
        if problem := versions.problem():
            problems.append(problem)
    return problems
