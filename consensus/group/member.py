"""One member's machines from the start of its node to the stop, and their background work."""

from __future__ import annotations

import asyncio
import contextlib
import tempfile
import time
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any, Final

import attrs

from consensus.engine import Engine
from consensus.errors import (
    ConfigError,
    ConsensusError,
    InvalidCommand,
    SnapshotFailed,
    Stopped,
    StorageError,
    Unsupported,
)
from consensus.group.admission import Admission
from consensus.group.checks.monitor import Monitor
from consensus.group.durable import MACHINES_DIRECTORY, DurableGroupMachine, machine_directory
from consensus.group.events.history import Event, position_after
from consensus.group.failures.resolver import Resolver
from consensus.group.machine import GroupMachine, PlainGroupMachine
from consensus.group.names import logged_name
from consensus.group.time.comparison import TimerComparison
from consensus.group.versions.activation import Activation
from consensus.machines.adapter import Adapter, adapter_of
from consensus.machines.durable import DurableAdapter
from consensus.machines.large import LargeChecks, idle_timeout
from consensus.machines.machine_record import MachineRecord
from consensus.machines.machine_set import MachineSet
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.router import Router, SingleRouter
from consensus.machines.versions import Versions
from consensus.runtime.logs import get_logger
from consensus.runtime.releases import is_at_least
from consensus.runtime.threadpool import ThreadPool
from consensus.statemachine import NodeContext, StateMachine, Steps
from consensus.types import MachineVersion, NodeId

log = get_logger(__name__)

NEWEST_FORMATS_RELEASE: Final = "0.3.0"
SAVE_TIMEOUT_S: Final = 30.0
CHECKPOINT_INTERVAL_S: Final = 0.5
CHECKPOINT_SHARE: Final = 0.05
"""Checkpoints are less frequent if they would take more than this share of the time."""

BetweenBatches = Callable[[Steps[Any]], Awaitable[Any]]


def _takes_calls(adapter: Adapter) -> bool:
    """Return whether the framework may add headers to commands, and sections to snapshots."""
    if isinstance(adapter, MethodAdapter):
        return isinstance(adapter, DurableAdapter) or not adapter.is_durable
    names = ("prepare_command", "apply", "apply_batch", "query", "snapshot")
    return all(getattr(type(adapter.machine), name) is getattr(MachineSet, name) for name in names)


def _no_steps() -> Steps[None]:
    yield from ()


class GroupMember:
    """Attaches a user's machine to a node. Every node has one, as ``node.group``.

    The node calls ``open``, ``open_storage``, ``start``, ``stop`` and ``close`` in this order.
    Other methods take the name of a machine in its set, or "" if there is only one machine.

    Args:
        machine: the user's machine, which may be a set.
        engine: the node's engine.
        context: the node's settings for its machines.
        resolver: decides about failed commands.
        checking: whether each call is checked.
        compare: whether members also compare the states of a plain machine.
    """

    def __init__(
        self,
        machine: StateMachine,
        engine: Engine,
        context: NodeContext,
        resolver: Resolver,
        *,
        checking: bool,
        compare: bool,
    ) -> None:
        self.adapter = adapter_of(machine)
        self._engine = engine
        self._resolver = resolver
        self._context = attrs.evolve(context, members_are_current=self.members_are_current)
        self.deduplicates = _takes_calls(self.adapter)
        """False for a plain machine, whose commands have no headers and emit no events."""
        self.is_compared = compare or self.deduplicates
        is_set = self.deduplicates and isinstance(machine, MachineSet)
        self._router: Router = self.adapter.machine.router if is_set else SingleRouter(self.adapter)
        self._record = MachineRecord(None)
        self.large_checks = LargeChecks()
        self.files = ThreadPool("files", 1)
        """Writes the member's small files, in order."""
        adapters = self._router.adapters
        self.monitor = Monitor(adapters, engine, context.clock_ms, self.files, checking)
        self.activation = Activation(engine, self.monitor.exchange.table)
        self.admission = Admission(engine, self._router, self.monitor.exchange, self.activation)
        self.machine = self._new_machine()
        """What the node applies."""
        self._between_batches: BetweenBatches | None = None
        self._failure: ConsensusError | None = None
        self._tasks: list[asyncio.Task[None]] = []
        self._running: list[Adapter] = []
        self._activated = asyncio.Event()
        self._resources = contextlib.ExitStack()

    async def wait_changed(self, name: str, after_index: int) -> int:
        """Return the applied index once a machine has changed after ``after_index``.

        Both indexes are like ``machine.applied_index``, which advances within a batch. A loop that
        passed the node's applied index would never wait during that batch.

        Raises:
            Halted, Stopped: this node applies nothing any more.
        """
        name = self._resolve(name) if self.deduplicates else self._router.unnamed
        while self._failure is None and self.machine.changed_at.get(name, 0) <= after_index:
            await self.machine.changes[name].wait()
        if self._failure is not None:
            raise self._failure
        return self.machine.applied_index

    def events(self, name: str, after: int, limit: int) -> list[Event]:
        """Return the positions and texts of a machine's events; see ``EventHistory.read``."""
        return self.machine.events.read(self._resolve(name), after, limit)

    def event_position(self) -> int:
        """Return the position after the events of all applied commands."""
        if not self.deduplicates:
            raise Unsupported("only the commands of a MethodMachine emit events")
        return position_after(self.machine.applied_index)

    def command_stats(self) -> dict[tuple[str, str], tuple[int, int, int, float]]:
        """Return the calls, failures, errors and seconds of each machine and command."""
        return {
            (name, method): (stats.calls, stats.failures, stats.errors, stats.seconds)
            for name, adapter in self._router.adapters.items()
            if isinstance(adapter, MethodAdapter)
            for method, stats in adapter.stats.copy().items()
        }

    def slow_calls(self) -> dict[tuple[str, str, str], int]:
        """Return the number of slow calls by machine, "command" or "query", and method."""
        return {
            (name, *call): count
            for name, adapter in self._router.adapters.items()
            if isinstance(adapter, MethodAdapter)
            for call, count in dict(adapter.slow_calls.counts).items()
        }

    def versions(self) -> dict[str, MachineVersion]:
        """Return the versions of each method machine."""
        return {name: each.status() for name, each in self._router.versions.items()}

    def problems(self) -> list[str]:
        """Return what the checks have found, and the migrations that have failed."""
        failures = (each.problem() for each in self._router.versions.values())
        return [
            *self.monitor.problems.texts(),
            *self.machine.events.problems(),
            *filter(None, (*failures, self.activation.problem(), self.admission.problem())),
        ]

    def members_are_current(self) -> bool:
        """Return whether all members can read the formats of release 0.3.0.

        A member whose release is not known counts as current, because an older one is refused.
        """
        return not self.old_peers()

    def old_peers(self) -> set[NodeId]:
        """Return the peers that have connected with a release that lacks these formats."""
        releases = (self._engine.peer_releases() or {}).items()
        return {name for name, each in releases if not is_at_least(each, NEWEST_FORMATS_RELEASE)}

    def logged_name(self, name: str) -> str:
        """Return the name by which all members know a machine, for entries of the framework."""
        programs = self.monitor.exchange.table.programs().values()
        return logged_name(self._router, programs, self._resolve(name))

    def _resolve(self, name: str) -> str:
        resolved = name or self._router.default()
        if resolved not in self._router.adapters:
            raise InvalidCommand(f"name one of the machines {', '.join(self._router.adapters)}")
        return resolved

    # -- for the node --------------------------------------------------------------------------

    def open(self) -> None:
        """Match the machines with the data directory and attach them, before the engine starts.

        Raises:
            ConfigError: a machine belongs to another running member.
            StorageError: the data directory belongs to other machines.
        """
        self._record = record = MachineRecord(self._engine.data_directory)
        if record.names_of(self.adapter.identity()):  # the machine has to read the log of a set
            self.deduplicates = self.is_compared = True
        if self.deduplicates:
            self._router.open(record, self._context.skipped_calls)
            self.admission.open()
            adapters = self._router.adapters.values()
            self.large_checks.is_allowed = not any(each.own.prepare_command for each in adapters)
            self._check_removed_storage()
        elif not self.adapter.is_durable:
            record.check(self.adapter.identity())
        if self.is_compared:
            self.monitor.open(only_warns=not self.deduplicates)
        self.machine = self._new_machine()
        if self.deduplicates:
            self.activation.open(self.machine.time)
        for name, adapter in self._router.adapters.items():
            self._attach(name, adapter)

    def _check_removed_storage(self) -> None:
        directory = self._engine.data_directory
        removed = self._record.commands.keys() & self._context.skipped_calls
        if not directory or self.adapter.is_durable:
            return
        if any((directory / MACHINES_DIRECTORY / name).is_dir() for name in removed):
            log.warning(
                "this program has no machine on disk any more, so it does not read the checkpoint. "
                "The member applies its log again, or takes the state of another member. If no "
                "member has a state, start the former program and restart one member at a time"
            )

    def _new_machine(self) -> GroupMachine:
        kind: type[GroupMachine] = PlainGroupMachine
        if self.deduplicates:
            kind = DurableGroupMachine if self.adapter.is_durable else GroupMachine
        replaced = self.admission.update_setup
        return kind(self._router, self.monitor, self._resolver, self.activation, replaced)

    def _attach(self, name: str, adapter: Adapter) -> None:
        router, record = self._router, self._record
        observe = partial(self.monitor.observe, name)
        context = attrs.evolve(self._context, observe=observe, group_time=self.machine.time)
        if not self.deduplicates:
            adapter.attach(
                attrs.evolve(context, recorded_commands=record.commands, stores_results=True)
            )
            return
        if adapter.is_running:
            raise ConfigError(
                f"this {type(adapter.machine).__name__} object belongs to another running "
                "member: give each member a new one"
            )
        if adapter.context is not None and record.machine and not adapter.is_durable:
            adapter.storage.reset()  # it has applied this log before
        was_alone = name == router.unnamed and not record.is_set
        context = attrs.evolve(
            context,
            recorded_commands=record.commands if was_alone else {},
            publish=partial(self.machine.publish, name),
            in_set=router.in_set,
        )
        adapter.attach(context)
        adapter.storage.remember_initial_state()
        if isinstance(adapter, MethodAdapter):
            router.versions[name] = adapter.versions = Versions(type(adapter.machine))
            adapter.versions.active = 1
            if not adapter.is_durable:  # a checkpoint follows soon
                adapter.versions.attempted = self._activated.set

    def open_storage(self) -> None:
        """Open the states on disk. The engine must have locked the data directory."""
        machine = self.machine
        if self.adapter.is_durable and (self.deduplicates or self.adapter.own.open_storage):
            directory = self._engine.data_directory or Path(
                self._resources.enter_context(tempfile.TemporaryDirectory(prefix="raftyard-"))
            )
            try:
                if not self.deduplicates:
                    directory = machine_directory(directory, self.adapter.default_name)
                machine.open_storage(directory)
            except OSError as error:
                raise StorageError(f"{directory} cannot be used: {error}") from error
        if isinstance(machine, PlainGroupMachine):
            machine.continue_at(machine.position())
        elif isinstance(machine, DurableGroupMachine) and not self._record.machine:
            self._router.unnamed = machine.adopt() or self._router.unnamed

    def start(
        self,
        between_batches: BetweenBatches,
        fail: Callable[[Exception], None],
        propose: Callable[[bytes], Awaitable[object]],
        catch_up: Callable[[], Awaitable[None]],
    ) -> None:
        """Record the machines and start the background work, after the engine has started."""

        async def run(work: Callable[[], Awaitable[None]]) -> None:
            try:
                await work()
            except Stopped:
                pass
            except Exception as error:
                fail(error)

        if self.deduplicates:
            self._router.write_record(self._record)
        elif not self.adapter.is_durable:
            self._record.write(self.adapter.identity())
        if self._failure is not None or not self.is_compared:
            return
        self._between_batches = between_batches
        self._running = list(self._router.adapters.values())
        for adapter in self._running:
            adapter.is_running = True
        works = self.monitor.start(lambda: between_batches(self.machine.begin_hashing()))
        if self.deduplicates:
            works.append(TimerComparison(self.monitor, self.machine.schedule.take_frozen).run)
        if isinstance(self.machine, DurableGroupMachine):
            works.append(partial(self._write_checkpoints, between_batches))
        has_versions = any(each.declared > 1 for each in self._router.versions.values())
        if has_versions:
            works.append(partial(self._save_activations, between_batches))
        if has_versions or isinstance(self.machine, DurableGroupMachine):
            works.append(partial(self.admission.propose_setup, propose, catch_up))
            self.admission.update_setup()
        self._tasks = [asyncio.create_task(run(work)) for work in works]

    def fail(self, error: ConsensusError) -> None:
        """End the background work, and raise ``error`` in callers of ``wait_changed``."""
        self._failure = self._failure or error
        while self._running:
            self._running.pop().is_running = False
        self.monitor.close()
        self.activation.close()
        self.admission.close()
        for task in self._tasks:
            task.cancel()
        for changed in self.machine.changes.values():
            changed.set()

    async def stop(self, finish_commands: Callable[[], Awaitable[None]]) -> None:
        """End the background work and save the state, while the engine still runs.

        ``finish_commands`` returns when this member acknowledges no further command.
        """
        # After a replay with changed code, the log is the only way back to the right state.
        saves = self._failure is None and not self.monitor.replayed_changes
        saves = saves and (self.deduplicates or not self.adapter.is_durable)
        self.fail(Stopped("the node was stopped"))
        try:
            if saves and self._between_batches and self._engine.data_directory is not None:
                async with idle_timeout(SAVE_TIMEOUT_S):
                    await finish_commands()
                    self.monitor.stopped_cleanly(self.machine.applied_index)
                    await self._save_state(self._between_batches)
        except Exception as error:
            reason = str(error) if isinstance(error, ConsensusError) else type(error).__name__
            log.warning("the state was not saved; the next start applies the log", reason=reason)
        finally:
            await asyncio.gather(*self._tasks, return_exceptions=True)
            if self.files.is_started:
                await asyncio.wrap_future(self.files.submit(int))  # waits for earlier writes
            self.files.close()

    def close(self) -> None:
        """Close the machines, after the engine has stopped."""
        with self._resources:
            self.machine.close()

    async def _save_state(self, between_batches: BetweenBatches) -> None:
        """Let the next start apply none of the commands that were applied so far."""
        if isinstance(self.machine, DurableGroupMachine):
            await self.machine.checkpoint(between_batches, self.files)
        elif self.monitor.needs_log(self.machine.applied_index):
            log.warning("the state was not saved because of a problem; the log is kept")
        elif self.machine.applied_index > self.machine.restored_index:
            for adapter in self._router.adapters.values():
                adapter.check_state()
            await self._engine.save_snapshot()

    async def _save_activations(self, between_batches: BetweenBatches) -> None:
        """Save the state after a migration, so that no later release has to run it again."""
        while await self._activated.wait():
            self._activated.clear()
            self.admission.update_setup()
            with contextlib.suppress(SnapshotFailed, TypeError):  # the monitor reports the cause
                await between_batches(_no_steps())
                if self._engine.data_directory is not None and not self.monitor.replayed_changes:
                    await self._save_state(between_batches)

    async def _write_checkpoints(self, between_batches: BetweenBatches) -> None:
        cost_s = 0.0
        while True:
            await asyncio.sleep(max(CHECKPOINT_INTERVAL_S, min(cost_s / CHECKPOINT_SHARE, 10)))
            self.monitor.ask_machines()
            began_s = time.monotonic()
            with contextlib.suppress(SnapshotFailed, TypeError):  # the monitor reports the cause
                await self._save_state(between_batches)
            cost_s = time.monotonic() - began_s
