"""Connects a node with its machines, and runs the checks between members."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import Future
from functools import partial
from typing import Any, Final

import attrs

from consensus.engine import Engine
from consensus.errors import ConfigError, ConsensusError, InvalidCommand, SnapshotFailed, Stopped
from consensus.group import members
from consensus.group.durable import DurableGroupMachine
from consensus.group.events import Event, position_after
from consensus.group.exchange import Exchange
from consensus.group.machine import GroupMachine
from consensus.group.monitor import Monitor
from consensus.group.opening import open_router, write_record
from consensus.group.problems import Problems
from consensus.group.programs import describe_program
from consensus.group.replay import ReplayCheck
from consensus.group.setup import Setup
from consensus.machines.adapter import Adapter, adapter_of
from consensus.machines.durable import DurableAdapter
from consensus.machines.machine_record import MachineRecord
from consensus.machines.machine_set import MachineSet
from consensus.machines.method_adapter import MethodAdapter
from consensus.runtime.logs import get_logger
from consensus.runtime.threadpool import ThreadPool
from consensus.statemachine import NodeContext, StateMachine, Steps
from consensus.storage.durable import replace_text
from consensus.types import Entry

log = get_logger(__name__)

TICK_S: Final = 0.25
IDLE_HASH_DELAY_MS: Final = 250
"""Time in which the commands before an agreed time are applied, as a rule."""
CHECKPOINT_INTERVAL_S: Final = 0.5
CHECKPOINT_SHARE: Final = 0.05
"""Checkpoints are less frequent if they would take more than this share of the time."""

BetweenBatches = Callable[[Steps[Any]], Awaitable[Any]]


def needs_group(machine: StateMachine) -> bool:
    """Return whether a node gives ``machine`` a group. Others get the log's commands unchanged."""
    adapter = adapter_of(machine)
    if isinstance(adapter, MethodAdapter):
        return isinstance(adapter, DurableAdapter) or not adapter.is_durable
    hooks = ("prepare_command", "apply", "apply_batch", "query", "snapshot")
    return all(getattr(type(machine), name) is getattr(MachineSet, name) for name in hooks)


class Group:
    """What a member offers for its machines besides calls.

    Methods take the name of a machine in its set, or "" if there is only one.

    Raises:
        ConfigError: a machine belongs to another running member.
        StorageError: the data directory belongs to other machines.
    """

    def __init__(
        self,
        machine: StateMachine,
        engine: Engine,
        record: MachineRecord,
        context: NodeContext,
        problems: Problems,
    ) -> None:
        self._engine = engine
        self._record = record
        self._clock_ms = context.clock_ms
        self._router = router = open_router(machine, record, context.skipped_calls)
        self._table = members.MemberTable(engine.node_id, describe_program(router.adapters))
        previous = self._table.load(engine.data_directory)
        self._saved: object = None
        self._files = ThreadPool("files", 1)
        self._replay = ReplayCheck(engine.data_directory, self._table.own["program"], problems)
        self._saving_hashes: Future[None] | None = None
        self.monitor = Monitor(
            router, self._table, previous, problems, self._replay, context.clock_ms
        )
        self.exchange = Exchange(engine, router, self._table, self._table_changed)
        self.setup = Setup(router, self.exchange, lambda: self.upgraded)
        kind = DurableGroupMachine if adapter_of(machine).is_durable else GroupMachine
        self.machine = kind(
            router, self.monitor.hasher, self._replay, lambda: self.upgraded, self._applied
        )
        self._changed_at: dict[str, int] = {}
        self._changes: defaultdict[str, asyncio.Event] = defaultdict(asyncio.Event)
        self._failure: ConsensusError | None = None
        self._tasks: list[asyncio.Task[None]] = []
        self._running: list[Adapter] = []
        for name, adapter in router.adapters.items():
            if adapter.is_running:
                raise ConfigError(
                    f"this {type(adapter.machine).__name__} object belongs to another running "
                    "member: give each member a new one"
                )
            if adapter.context is not None and record.machine and not adapter.is_durable:
                adapter.reset()  # it has applied this log before
            alone = name == router.unnamed and not record.is_set
            own = attrs.evolve(
                context,
                recorded_commands=record.commands if alone else {},
                upgraded=lambda: self.upgraded,
                publish=partial(self._publish, name),
                report=partial(self.monitor.report, name),
                in_set=not router.single,
                trace=self.monitor.trace,
            )
            adapter.attach(own)
            adapter.remember_initial_state()

    @property
    def upgraded(self) -> bool:
        """Whether all members run release 0.2.0 or later. It stays true."""
        return self._table.upgraded or bool(self.machine.records)

    @property
    def known(self) -> bool:
        """Whether this member has exchanged its reports with a leader."""
        return self.exchange.known.is_set()

    async def wait_known(self, timeout_s: float) -> None:
        """Wait for ``known`` or the end of the node, at most ``timeout_s`` seconds."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self.exchange.known.wait()

    async def wait_changed(self, name: str, after_index: int) -> int:
        """Return the applied index once a machine has changed after ``after_index``.

        Raises:
            Halted, Stopped: this node applies nothing any more.
        """
        name = self._resolve(name)
        while self._failure is None and self._changed_at.get(name, 0) <= after_index:
            await self._changes[name].wait()
        if self._failure is not None:
            raise self._failure
        return self.machine.applied_index

    def events(self, name: str, after: int, limit: int) -> list[Event]:
        """Return the positions and texts of a machine's events; see ``EventHistory.read``."""
        return self.machine.events.read(self._resolve(name), after, limit)

    def event_position(self) -> int:
        """Return the position after the events of all applied commands."""
        return position_after(self.machine.applied_index)

    def command_stats(self) -> dict[tuple[str, str], tuple[int, int, float]]:
        """Return the calls, failures and seconds of each machine and command."""
        return {
            (name, method): (stats.calls, stats.failures, stats.seconds)
            for name, adapter in self._router.adapters.items()
            if isinstance(adapter, MethodAdapter)
            for method, stats in adapter.stats.copy().items()
        }

    # -- for the node --------------------------------------------------------------------------

    def storage_opened(self) -> None:
        """Take over the data of a durable machine that had a node of its own, and no record."""
        if isinstance(self.machine, DurableGroupMachine) and not self._record.machine:
            self._router.unnamed = self.machine.adopt() or self._router.unnamed

    def start(
        self,
        between_batches: BetweenBatches,
        fail: Callable[[Exception], None],
        propose: Callable[[bytes], Awaitable[object]],
    ) -> None:
        """Record the machines and start the background work, after the engine has started."""

        async def run(work: Callable[[], Awaitable[None]]) -> None:
            try:
                await work()
            except Stopped:
                pass
            except Exception as error:
                fail(error)

        write_record(self._router, self._record)
        if self._failure is not None:
            return
        self._running = list(self._router.adapters.values())
        for adapter in self._running:
            adapter.is_running = True
        self._replay.started(self._engine.status().log_index)
        self.exchange.update()
        works: list[Callable[[], Awaitable[None]]] = [
            self.exchange.run,
            self.exchange.follow_leader,
            partial(self._hash, between_batches),
        ]
        if isinstance(self.machine, DurableGroupMachine):
            works.append(partial(self._write_checkpoints, between_batches))
            works.append(partial(self.setup.run, propose))
            self.setup.update()
        self._tasks = [asyncio.create_task(run(work)) for work in works]

    def fail(self, error: ConsensusError) -> None:
        """End the background work, and raise ``error`` in callers of ``wait_changed``."""
        self._failure = self._failure or error
        while self._running:
            self._running.pop().is_running = False
        self.exchange.close()
        self.setup.close()
        for task in self._tasks:
            task.cancel()
        for changed in self._changes.values():
            changed.set()

    async def save_state(self, between_batches: BetweenBatches) -> None:
        """Let the next start apply none of the commands that were applied so far."""
        if isinstance(self.machine, DurableGroupMachine):
            await self.machine.checkpoint(between_batches, self._files)
        elif self._replay.can_be_undone(self.machine.applied_index) or any(
            each.needs_log for each in self._router.adapters.values()
        ):
            log.warning("the state was not saved because of a problem; the log is kept")
        # Plain JSON would lose types that the log has.
        elif self.machine.applied_index > self.machine.restored_index and (
            self._engine.supports_tagged_values()
        ):
            for adapter in self._router.adapters.values():
                adapter.check_state()
            await self._engine.save_snapshot()

    async def close(self) -> None:
        """Wait for the background work and its files, after ``fail``."""
        await asyncio.gather(*self._tasks, return_exceptions=True)
        if self._files.is_started:
            await asyncio.wrap_future(self._files.submit(int))
        self._files.close()

    def _resolve(self, name: str) -> str:
        resolved = name or self._router.default()
        if resolved not in self._router.adapters:
            raise InvalidCommand(f"name one of the machines {', '.join(self._router.adapters)}")
        return resolved

    def _publish(self, name: str, index: int, events: Sequence[str]) -> None:
        self.machine.events.add(name, index, events)

    def _applied(self, name: str, entries: Sequence[Entry]) -> None:
        self._changed_at[name] = self.machine.applied_index
        if not entries:
            self.setup.update()
        if name in self._changes:
            self._changes.pop(name).set()
        if self.monitor.changed_commands:
            self.monitor.check_replay(name, entries)
            if self.monitor.replayed_changes:
                self._save_table()

    def _table_changed(self) -> None:
        self._table.upgraded = self.upgraded
        self.monitor.compare(self.exchange.outdated)
        self._save_table()

    def _save_table(self) -> None:
        content = self.upgraded, self._table.programs(), self._table.original
        directory = self._engine.data_directory
        if content != self._saved and directory is not None and self._failure is None:
            self._saved = content  # if the write fails, the members report again after a restart
            self._files.submit(replace_text, directory / members.FILE_NAME, self._table.file_text())

    async def _hash(self, between_batches: BetweenBatches) -> None:
        hasher = self.monitor.hasher
        hasher.schedule()
        while True:
            await asyncio.sleep(TICK_S)
            if self._clock_ms() >= hasher.due_ms + IDLE_HASH_DELAY_MS:
                with contextlib.suppress(SnapshotFailed):
                    await between_batches(self.machine.begin_hashing())
            hashes = await hasher.finish()
            if self.monitor.update_report(hashes):
                self.exchange.request()
                if hashes is not None:
                    self._save_hashes(*hashes)

    def _save_hashes(self, index: int, hashes: members.StateHashes) -> None:
        adapters, clock_ms = self._router.adapters, self.monitor.hasher.hashed_clock_ms
        hashes = {name: parts for name, parts in hashes.items() if not adapters[name].is_durable}
        is_busy = self._saving_hashes is not None and not self._saving_hashes.done()
        if hashes and not is_busy and self._engine.data_directory is not None:
            self._saving_hashes = self._files.submit(self._replay.save, index, clock_ms, hashes)

    async def _write_checkpoints(self, between_batches: BetweenBatches) -> None:
        cost_s = 0.0
        while True:
            await asyncio.sleep(max(CHECKPOINT_INTERVAL_S, min(cost_s / CHECKPOINT_SHARE, 10)))
            self.monitor.ask_machines()
            began_s = time.monotonic()
            with contextlib.suppress(SnapshotFailed, TypeError):  # the monitor reports the cause
                await self.save_state(between_batches)
            cost_s = time.monotonic() - began_s
