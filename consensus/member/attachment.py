"""How a member attaches its machine. The kind of the machine is decided here, in ``attach_to``.

| attachment | machine | the node applies | services |
|---|---|---|---|
| ``Attachment`` | a method machine or a set, in memory | ``GroupMachine`` | all |
| ``DurableAttachment`` | the same, with a state on disk | ``DurableGroupMachine`` | all |
| ``FormerCheckpointAttachment`` | in memory, formerly on disk | ``FormerCheckpointMachine`` | all |
| ``PlainAttachment`` | any other ``StateMachine`` | ``PlainGroupMachine`` | those without a state |
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from functools import partial
from typing import TYPE_CHECKING, ClassVar, Final, cast

import attrs

from consensus.errors import (
    ConfigError,
    InvalidCommand,
    SnapshotFailed,
    StateUnavailable,
    Unsupported,
)
from consensus.machines.adapter import Adapter
from consensus.machines.machine_set import MachineSet
from consensus.machines.state.machine_record import MachineRecord
from consensus.member.durable import CHECKPOINT_FILE, DurableGroupMachine
from consensus.member.former_checkpoint import FormerCheckpointMachine, former_checkpoint
from consensus.member.machine import GroupMachine, PlainGroupMachine
from consensus.member.plain import plain_files, storage_directory
from consensus.runtime.logerrors import without_program_messages
from consensus.runtime.logs import get_logger
from consensus.runtime.restores import position_after
from consensus.runtime.system.shortage import is_shortage
from consensus.services.checks.observer import UNSTORABLE
from consensus.services.deduplication import headers
from consensus.services.service import Service

if TYPE_CHECKING:
    from consensus.member.member import GroupMember

log = get_logger(__name__)

CHECKPOINT_INTERVAL_S: Final = 0.5
"""How often a member asks whether a checkpoint is due; see ``CheckpointRule``."""
CHECKPOINT_SHARE: Final = 0.05
"""Checkpoints are less frequent if they would take more than this share of the time."""


def takes_calls(adapter: Adapter) -> bool:
    """Return whether the framework may add headers to commands, and sections to snapshots."""
    kind, names = (
        type(adapter.machine),
        ("prepare_command", "apply", "apply_batch", "query", "snapshot"),
    )
    return adapter.takes_headers or all(
        getattr(kind, name) is getattr(MachineSet, name) for name in names
    )


def attach_to(group: GroupMember, record: MachineRecord) -> Attachment:
    """Return the attachment for a member's machine, and a data directory with this record."""
    adapter = group.adapter
    # A plain machine that has been in a set has to read the log of that set.
    if not (takes_calls(adapter) or record.names_of(adapter.identity())):
        return PlainAttachment(group, record)
    if adapter.is_durable:
        return DurableAttachment(group, record)
    directory = group.parts.engine.data_directory
    if record.machine and directory is not None and (directory / CHECKPOINT_FILE).exists():
        return FormerCheckpointAttachment(group, record)
    return Attachment(group, record)


class Attachment:
    """Attaches machines in memory whose commands can have headers.

    The member calls ``open``, ``attach``, ``open_storage``, ``write_record`` and ``start`` in this
    order. It opens the ``services`` and creates a ``machine_class`` before ``attach``.
    """

    machine_class: ClassVar[type[GroupMachine]] = GroupMachine

    def __init__(self, group: GroupMember, record: MachineRecord) -> None:
        self._group = group
        self._router = group.router
        self._engine = group.parts.engine
        self._record = record

    def services(self) -> list[Service]:
        """Return the services that the member runs.

        Snapshots have their sections in this order. The clock precedes the monitor, because its
        requests begin like those of the monitor.
        """
        group = self._group
        return [
            group.gate,
            group.switch_advisor,
            group.failures,
            group.timekeeper,
            group.monitor,
            group.divergence,
            group.recorder,
            group.kept_backup,
            group.activation,
            group.call_service,
            group.event_service,
            group.schedule_service,
            group.version_service,
            group.handover,
            group.drops,
            group.learner_commands,
            group.coordinator,
            group.switch_requests,
            group.rollout,
            group.rollout_proposer,
        ]

    def open(self) -> None:
        """Match the machines with the data directory, or raise ``StorageError``."""
        group, adapters = self._group, self._router.adapters.values()
        self._router.open(self._record, group.context.skipped_calls)
        group.prepare = group.prepare_command
        group.failures.gate = group.gate
        group.large_checks.is_allowed = not any(each.own.prepare_command for each in adapters)
        group.time.has_timers = group.failures.expects_votes = True
        group.time.queues = self._router.queues
        if any(type(each.machine)._raftyard_options.auto_switch for each in adapters):
            self._warn_if_engine_cannot_switch()

    def _warn_if_engine_cannot_switch(self) -> None:
        """Tests in memory and replays run the same classes, but deploy nothing."""
        engine = self._engine
        is_deployed = engine.data_directory is not None and not self._group.is_replay
        if is_deployed and not engine.capabilities.state_transfer:
            log.warning(
                "this engine ignores auto_switch and the program's label, so members with "
                "different releases can diverge. Use the native engine, or remove auto_switch",
                engine=type(engine).__name__,
            )

    def attach(self) -> None:
        """Give each machine its context; raise ``ConfigError`` if it has a running member."""
        group, router, record = self._group, self._router, self._record
        for name, adapter in router.adapters.items():
            if adapter.is_running:
                raise ConfigError(
                    f"this {type(adapter.machine).__name__} object belongs to another running "
                    "member: give each member a new one"
                )
            if adapter.context is not None and record.machine:
                adapter.storage.start_over()  # it has applied this log before
            was_alone = name == router.unnamed and not record.is_set
            context = attrs.evolve(
                group.context,
                observe=partial(group.monitor.observe, name),
                recorded_commands=record.commands if was_alone else {},
                publish=partial(group.machine.publish, name),
                in_set=router.in_set,
            )
            adapter.attach(context)
            adapter.storage.remember_initial_state()
        group.recorder.restore_initial_states()
        group.version_service.attach(is_replay=group.is_replay)

    def open_storage(self, resources: contextlib.ExitStack) -> None:
        """Open the states on disk. The member closes ``resources`` after its machines."""

    def write_record(self) -> None:
        """Record the machines, after the engine has accepted the data directory.

        A program with another label is recorded at Migrate: until then the former one may return.
        """
        gate = self._group.gate
        if gate.is_current or not self._record.machine:
            self._router.write_record(self._record)
        else:
            gate.listeners.append(self._write_record_once_current)

    def _write_record_once_current(self) -> None:
        gate = self._group.gate
        if gate.is_current:
            gate.listeners.remove(self._write_record_once_current)
            self._router.write_record(self._record)

    def start(self) -> None:
        """Begin the background work."""

    def discard(self) -> None:
        """Discard the state, and keep the machines' files."""
        self._group.machine.discard()

    def may_save(self) -> bool:
        """Return whether to call ``save_state`` at a stop, or after a migration."""
        gate = self._group.gate
        if not gate.is_current or self._group.switch_reports.own.is_saved or gate.is_blocked:
            return False
        # After a replay with changed code, the log is the only way back to the right state.
        return self._engine.data_directory is not None and not self._group.monitor.replayed_changes

    async def save_state(self) -> None:
        """Let the next start apply none of the commands that were applied so far."""
        if self.needs_log(self._group.machine.applied_index):
            log.warning("the state was not saved because of a problem; the log is kept")
        else:
            await self._write_state()

    async def _write_state(self) -> None:
        machine = self._group.machine
        if machine.applied_index > machine.restored_index:
            for adapter in self._router.adapters.values():
                adapter.check_state()
            await self._engine.save_snapshot()

    async def save_up_to(self, index: int) -> None:
        """Like ``save_state``, but raise ``SnapshotFailed`` if ``index`` is not on disk then."""
        await self._group.parts.applier.between_batches()  # no query delays the check
        if self.needs_log(index):
            raise SnapshotFailed("it needs its log because of a problem; see its status")
        await self.save_state()

    async def save_snapshot(self) -> None:
        """Save the state on request, and compact the log; raise ``SnapshotFailed`` otherwise."""
        await self._engine.save_snapshot()

    def needs_log(self, index: int) -> bool:
        """Return whether a snapshot at ``index`` would lose data, or keep a doubtful state."""
        monitor = self._group.monitor
        # The snapshot would notice a changed class attribute too late, when it replaces the log.
        if not self._group.parts.applier.guard.reading():  # a query may change one temporarily
            monitor.check_outside_variables()
        return monitor.replayed_changes or monitor.needs_log(index)

    def resolve(self, name: str) -> str:
        """Return the machine that a caller means; "" is the only one."""
        resolved = name or self._router.default()
        if resolved not in self._router.adapters:
            raise InvalidCommand(f"name one of the machines {', '.join(self._router.adapters)}")
        return resolved

    def split_headers(self, command: bytes) -> tuple[bytes, bytes]:
        """Return the headers of a command, and the part that can name a machine or a service."""
        return headers.split(command)

    def event_position(self) -> int:
        """Return the position after the events of all applied commands."""
        return position_after(self._group.machine.applied_index, self._group.time.restores)


class DurableAttachment(Attachment):
    """Some machines keep their state on disk, and everything else is saved in checkpoints."""

    machine_class = DurableGroupMachine

    @property
    def _machine(self) -> DurableGroupMachine:
        return cast(DurableGroupMachine, self._group.machine)

    def open_storage(self, resources: contextlib.ExitStack) -> None:
        with storage_directory(self._engine, resources) as directory:
            self._machine.open_storage(directory)
        if not self._record.machine:
            self._router.unnamed = self._machine.adopt() or self._router.unnamed

    def start(self) -> None:
        self._group.tasks.run_once("checkpoints", self._write_checkpoints)

    async def _write_state(self) -> None:
        group = self._group
        await self._machine.checkpoint(group.parts.applier.run_between_batches, group.files)

    async def save_up_to(self, index: int) -> None:
        await super().save_up_to(index)
        if self._machine.position().index < index:
            raise StateUnavailable("a machine has not stored all its commands yet")

    async def save_snapshot(self) -> None:
        """The engine only compacts up to the last checkpoint, which may have been postponed."""
        try:
            await self._write_state()
        except (OSError, TypeError) as error:
            reason = without_program_messages(error)
            raise SnapshotFailed(f"the checkpoint cannot be written: {reason}") from None
        await super().save_snapshot()

    async def _write_checkpoints(self) -> None:
        cost_s = 0.0
        while True:
            await asyncio.sleep(max(CHECKPOINT_INTERVAL_S, min(cost_s / CHECKPOINT_SHARE, 10)))
            self._group.monitor.ask_machines()
            began_s = time.monotonic()
            try:
                if self._machine.is_checkpoint_due():
                    await self._write_state()
            except SnapshotFailed, TypeError:
                pass  # the monitor reports the cause
            except Exception as error:
                if not is_shortage(error):  # otherwise the log stays until the next checkpoint
                    raise
            cost_s = time.monotonic() - began_s


class FormerCheckpointAttachment(Attachment):
    """The machines are in memory, but an earlier program has left a checkpoint."""

    machine_class = FormerCheckpointMachine

    @property
    def _machine(self) -> FormerCheckpointMachine:
        return cast(FormerCheckpointMachine, self._group.machine)

    def open_storage(self, resources: contextlib.ExitStack) -> None:
        gate = self._group.gate
        with storage_directory(self._engine, resources) as directory:
            checkpoint = former_checkpoint(directory, gate.label) if gate.is_enforced else None
            if checkpoint is not None:
                self._machine.start_from(directory, checkpoint)
                return
        log.warning(
            "this program has no machine on disk any more, so it does not read the checkpoint. "
            "The member applies its log again, or takes the state of another member. If no "
            "member has a state, start the former program and restart one member at a time"
        )

    def start(self) -> None:
        self._machine.is_starting = False

    async def save_state(self) -> None:
        await super().save_state()
        self._machine.remove_if_replaced()


class PlainAttachment(Attachment):
    """The machine receives the log's commands unchanged, as with a ``PlainMember``.

    With ``compare``, the members also share a clock, compare their states, and save them at a stop.
    """

    machine_class = PlainGroupMachine

    def __init__(self, group: GroupMember, record: MachineRecord) -> None:
        super().__init__(group, record)
        self._files = plain_files(group.adapter, record)

    def services(self) -> list[Service]:
        group = self._group
        return (
            [group.failures, group.timekeeper, group.monitor] if group.compare else [group.failures]
        )

    def open(self) -> None:
        group = self._group
        self._files.check()
        if group.adapter.own.prepare_command:
            group.prepare = group.prepare_command
        if group.compare:
            group.failures.expects_votes = True
            # Equal states of a plain machine may have different snapshots.
            group.reported.uncertain = ("state", "change", "replay", UNSTORABLE)

    def attach(self) -> None:
        group = self._group
        context = attrs.evolve(
            group.context,
            observe=partial(group.monitor.observe, self._router.unnamed),
            recorded_commands=self._record.commands,
            stores_results=True,
        )
        group.adapter.attach(context)
        group.adapter.queries_leave_loop = False

    def open_storage(self, resources: contextlib.ExitStack) -> None:
        self._files.open(self._engine, resources)
        self._group.machine.continue_at(self._group.machine.position())

    def write_record(self) -> None:
        self._files.write_record()

    def discard(self) -> None:
        self._files.set_aside(self._engine)
        super().discard()

    def may_save(self) -> bool:
        return self._group.compare and self._files.needs_snapshots and super().may_save()

    def resolve(self, name: str) -> str:
        return self._router.unnamed

    def split_headers(self, command: bytes) -> tuple[bytes, bytes]:
        """No part of a command has a meaning for the framework."""
        return b"", b""

    def event_position(self) -> int:
        raise Unsupported("only the commands of a MethodMachine emit events")
