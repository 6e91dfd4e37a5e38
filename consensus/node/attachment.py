"""Attaches a user's machine to a node: checks the data directory, opens, saves and closes."""

from __future__ import annotations

import asyncio
import contextlib
import tempfile
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

import attrs

from consensus.engine import Engine
from consensus.errors import ConsensusError, Stopped, StorageError
from consensus.group.durable import machine_directory
from consensus.group.group import Group, needs_group
from consensus.group.problems import Problems
from consensus.machines.adapter import Adapter, adapter_of
from consensus.machines.machine_record import MachineRecord
from consensus.node.applier import Applier
from consensus.runtime.logs import get_logger
from consensus.statemachine import NodeContext, StateMachine

log = get_logger(__name__)

SAVE_TIMEOUT_S: Final = 30.0


class Attachment:
    """One machine from the start of its node to the stop."""

    def __init__(
        self, machine: StateMachine, engine: Engine, applier: Applier, context: NodeContext
    ) -> None:
        self.adapter = adapter_of(machine)
        self.machine = machine if type(self.adapter) is Adapter else self.adapter
        """What the node calls."""
        self.problems = Problems()
        self._engine = engine
        self._applier = applier
        self._context = context
        self._record = MachineRecord(None)
        self._group: Group | None = None
        self._is_open = self._is_started = False
        self._resources = contextlib.ExitStack()

    def attach(self) -> Group | None:
        """Prepare the machine before the engine starts; return its group if it has one.

        Raises:
            StorageError: the data directory belongs to another machine.
        """
        adapter, engine = self.adapter, self._engine
        self._record = record = MachineRecord(engine.data_directory)
        context = attrs.evolve(self._context, supports_tags=engine.supports_tagged_values)
        if needs_group(adapter.machine) or self._was_in_set():
            self._group = Group(adapter.machine, engine, record, context, self.problems)
            self.machine = self._group.machine
        else:
            if not adapter.is_durable:
                record.check(adapter.identity())
            alone = attrs.evolve(
                context,
                recorded_commands=record.commands,
                upgraded=self._peers_are_upgraded,
                report=self.problems.report,
                stores_results=True,
            )
            adapter.attach(alone)
        if not adapter.is_durable:
            self.open_storage()
        return self._group

    def open_storage(self) -> None:
        """Open the machine's state once. The engine has locked the data directory by then."""
        if self._is_open:
            return
        self._is_open = True
        if self.adapter.is_durable and (self._group or self.adapter.overrides("open_storage")):
            directory = self._engine.data_directory or Path(
                self._resources.enter_context(tempfile.TemporaryDirectory(prefix="raftyard-"))
            )
            try:
                if self._group is None:
                    directory = machine_directory(directory, self.adapter.default_name)
                self.machine.open_storage(directory)
            except OSError as error:
                raise StorageError(f"{directory} cannot be used: {error}") from error
            if self._group is not None:
                self._group.storage_opened()
        self._applier.start(self.machine)

    async def engine_started(
        self, fail: Callable[[Exception], None], propose: Callable[[bytes], Awaitable[object]]
    ) -> None:
        """Record the machine, and wait for the commands that the engine has delivered at once."""
        self.open_storage()
        if self._group is not None:
            self._group.start(self._applier.run_between_batches, fail, propose)
        elif not self.adapter.is_durable:
            self._record.write(self.adapter.identity())
        self._is_started = True
        with contextlib.suppress(ConsensusError):  # the node has halted
            await self._applier.wait_delivered()

    async def prepare_stop(self, *, save: bool) -> None:
        """End the group's work and ``save`` its state, while the engine still runs."""
        group = self._group
        if group is None:
            return
        group.fail(Stopped("the node was stopped"))
        # After a replay with changed code, the log is the only way back to the right state.
        save = save and self._is_started and not group.monitor.replayed_changes
        try:
            if save and self._engine.data_directory is not None:
                async with asyncio.timeout(SAVE_TIMEOUT_S):
                    await self._applier.wait_delivered()
                    await group.save_state(self._applier.run_between_batches)
        except Exception as error:
            reason = str(error) if isinstance(error, ConsensusError) else type(error).__name__
            log.warning("the state was not saved; the next start applies the log", reason=reason)
        finally:
            await group.close()

    def close(self) -> None:
        with self._resources:
            self.machine.close()

    def _was_in_set(self) -> bool:
        """Return whether a machine that needs no group has to read the log of a set."""
        names = self.adapter.identity().names
        return self._record.is_set and any(map(names.intersection, self._record.commands.values()))

    def _peers_are_upgraded(self) -> bool:
        releases = self._engine.peer_releases()
        if releases is None:
            return self._engine.data_directory is None  # all members are in this process
        with contextlib.suppress(ConsensusError):  # the engine does not run
            peers = {member.id for member in self._engine.status().members}
            return all(map(releases.get, peers - {self._engine.node_id}))
        return False
