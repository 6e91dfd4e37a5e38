"""Assembles one member from the user's state machines and the framework's services.

The node (``consensus.node``) only replicates and applies bytes. It leaves everything else to its
``Layer``, which ``GroupMember`` implements. A *service* is one feature of the framework, such as
deduplication, timers or deployments. The *attachment* selects the services and the way of saving
the state, according to the kind of machine: in memory, on disk, or plain.

The *gate* (``ProgramGate``) compares the label of the member's program with the group's label. The
member is *current* if they are equal, and *settled* if it is also not blocked and no switch to
another program is under way. Only a settled member accepts commands.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from functools import partial
from typing import Any, Final

from consensus.deployment.readiness import DeploymentReadiness
from consensus.deployment.received import check_received
from consensus.deployment.recorder import ProgramRecorder
from consensus.deployment.rollout.proposer import RolloutProposer
from consensus.deployment.rollout.service import RolloutService
from consensus.deployment.switch.advisor import SwitchAdvisor
from consensus.deployment.switch.coordinator import Coordinator
from consensus.deployment.switch.drops import Drops
from consensus.deployment.switch.entries import (
    LOGGED_MIGRATIONS,
    LOGGED_STEPS,
    has_step,
)
from consensus.deployment.switch.gate import ProgramGate
from consensus.deployment.switch.handover import Handover
from consensus.deployment.switch.kept_backup import KeptBackup
from consensus.deployment.switch.learners import LearnerCommands
from consensus.deployment.switch.reports import SwitchReports
from consensus.deployment.switch.requests import SwitchRequests
from consensus.deployment.versions.activation import Activation
from consensus.deployment.versions.admission import Admission
from consensus.deployment.versions.service import VersionService
from consensus.errors import (
    ConsensusError,
    ProposalDropped,
    ReadFailed,
    Stopped,
)
from consensus.machines.adapter import Adapter, adapter_of
from consensus.machines.commands.spans import CommandSpans
from consensus.machines.durable import durable_adapters
from consensus.machines.machine_set import MachineSet
from consensus.machines.memory_queries import MemoryAnswer, MemoryQueries, can_leave_loop
from consensus.machines.outcomes.large import LARGE_BYTES, LargeChecks, idle_timeout
from consensus.machines.queries.threads import ThreadAnswer
from consensus.machines.router import Router, SingleRouter
from consensus.machines.state.machine_record import MachineRecord
from consensus.member.attachment import Attachment, attach_to, takes_calls
from consensus.member.call_kinds import CallKinds
from consensus.member.durable import DurableGroupMachine
from consensus.member.machine import GroupMachine
from consensus.member.plain import PlainKinds
from consensus.node.layer import NEEDS_SAME_RELEASE, Layer
from consensus.node.parts import NodeParts
from consensus.runtime.behaviours import DIVERGENCE_STOPS_ANSWERS
from consensus.runtime.concurrency.supervisor import TaskSupervisor
from consensus.runtime.concurrency.threadpool import ThreadPool
from consensus.runtime.logs import get_logger
from consensus.runtime.releases import RELEASE_0_3
from consensus.services.checks.divergence.guard import DivergenceGuard
from consensus.services.checks.monitor import Monitor
from consensus.services.checks.problems import Problems
from consensus.services.deduplication.service import CallService
from consensus.services.events.history import Event
from consensus.services.events.service import EventService
from consensus.services.failures.service import FailureService
from consensus.services.names import logged_name
from consensus.services.reports.table import ReportTable
from consensus.services.service import answer_request
from consensus.services.time.service import ScheduleService
from consensus.services.time.timekeeper import Timekeeper
from consensus.services.time.timers import TimerRunner
from consensus.statemachine import GroupTime, NodeContext, StateMachine
from consensus.types import Committed, MachineVersion, Position

log = get_logger(__name__)

SAVE_TIMEOUT_S: Final = 30.0


class GroupMember(Layer):
    """A user's machine with the framework's services. A node has it as ``node.group``.

    The member has an object for each service, and runs the ``services`` that its ``attachment``
    lists. Methods take the name of a machine in its set, or "" if there is only one machine.

    Args:
        parts: the node.
        machine: the user's machine, which may be a set.
        check_state: raises an error if no query may see the current state.
        skip_calls, checking, compare, pause_at: see ``Node``.
    """

    machine: GroupMachine
    failures: FailureService
    admission: Admission
    attachment: Attachment
    monitor: Monitor
    call_service: CallService
    schedule_service: ScheduleService
    switch_advisor: SwitchAdvisor
    coordinator: Coordinator
    rollout: RolloutService
    deduplicates: bool

    def __init__(
        self,
        parts: NodeParts,
        machine: StateMachine,
        check_state: Callable[[], None],
        *,
        skip_calls: Sequence[str],
        checking: bool,
        compare: bool,
        pause_at: int,
    ) -> None:
        self.parts = parts
        self.compare = compare
        self.adapter = adapter_of(machine)
        is_set = isinstance(machine, MachineSet) and takes_calls(self.adapter)
        self.router: Router = self.adapter.machine.router if is_set else SingleRouter(self.adapter)
        self.time = GroupTime(release=RELEASE_0_3, has_timers=False)
        self.context = NodeContext(
            skipped_calls=frozenset(skip_calls),
            clock_ms=parts.clock.now_ms,
            command_bytes_max=parts.engine.command_bytes_max,
            group_time=self.time,
        )
        self._note_skip = partial(parts.proposals.flow.overload.note_rejection, "query")
        self.queries = MemoryQueries(parts.applier.guard, check_state, self._note_skip)
        self.large_checks = LargeChecks()
        self.tasks = TaskSupervisor(parts.state.task_failed)
        """Runs the services' background work, until the member stops or halts."""
        self.files = ThreadPool("files", 1)
        """Writes the services' files, in order."""
        self.reported = Problems()

        self.failures = FailureService(parts, pause_at, self.time)
        self._create_services(checking)
        self._stores = durable_adapters(self.router.adapters)
        self._failure: ConsensusError | None = None
        self._running: list[Adapter] | None = None
        """The machines from ``start`` until the member stops or halts."""
        self._resources = contextlib.ExitStack()
        self._use(attach_to(self, MachineRecord(None)))  # until ``open`` reads the data directory

    def _create_services(self, checking: bool) -> None:
        """Create all services, even those that the attachment will not run.

        Some services need an object that is created later or can be replaced, such as ``machine``
        or ``attachment``. They receive a function that looks it up when it is called.
        """
        parts = self.parts
        router = self.router
        tasks = self.tasks
        reports = ReportTable(parts.engine.node_id)

        def applied() -> GroupMachine:
            return self.machine

        self.activation = Activation(parts.engine, reports, self.time)
        self.is_replay = False
        """Whether the node works on a copy, and belongs to no group."""
        self.gate = ProgramGate(
            parts,
            router,
            needs_migration=lambda: self.admission.needs_migration(),
            has_failed=lambda: self.admission.has_failed(),
            problem=lambda: self.switch_advisor.problem(),
            may_replay=self._may_replay,
        )
        self.switch_reports = switches = SwitchReports(parts, self.gate, reports)
        self.switch_advisor = SwitchAdvisor(
            parts, self.gate, switches, lambda: self.coordinator.stall or self.rollout.problem()
        )
        self.kept_backup = KeptBackup(parts.engine.data_directory, self.gate, switches, self.files)
        self.monitor = Monitor(
            parts,
            router,
            reports,
            self.gate,
            applied=applied,
            tasks=tasks,
            files=self.files,
            reported=self.reported,
            checking=checking,
        )
        self.divergence = DivergenceGuard(
            parts,
            router,
            self.monitor,
            self.gate,
            applied,
            tasks=tasks,
            files=self.files,
            first_index=self._first_compared_index,
            on_stop=self._wake_waiters,
        )
        self.recorder = ProgramRecorder(parts.engine, router, self.gate, self.monitor, applied)
        exchange = self.monitor.exchange
        self.admission = Admission(parts.engine, router, exchange, self.activation, self.gate)
        self.call_service = CallService(router, self.time)
        self.event_service = EventService(router, self.time)
        self.schedule_service = ScheduleService(
            router, self.time, self.monitor, applied=applied, tasks=tasks
        )
        self.version_service = VersionService(
            parts, router, self.admission, self.gate, tasks=tasks, save_state=self._save_if_allowed
        )
        self.handover = Handover(
            parts,
            self.gate,
            switches,
            exchange,
            tasks,
            needs_log=lambda: self.attachment.needs_log(self.machine.applied_index),
            check=partial(check_received, router),
            divergence=self.divergence,
        )
        self.drops = Drops(parts, self.gate, switches, exchange, self.failures.resolver, tasks)
        self.learner_commands = LearnerCommands(parts, self.gate, switches)
        self.coordinator = Coordinator(
            parts,
            self.gate,
            switches,
            exchange,
            self.admission,
            self.handover,
            tasks,
            save_state=lambda index: self.attachment.save_up_to(index),
            changed_index=self._changed_index,
            is_skipped=self.failures.resolver.is_skipped,
            migrate_index=self.kept_backup.migrate_index,
            next_release=self.activation.next_release,
            active_release=lambda: self.time.release,
        )
        self.switch_requests = SwitchRequests(
            parts, self.gate, switches, self.coordinator, self.drops
        )
        self.rollout = RolloutService(
            parts,
            self.gate,
            switches,
            self.monitor,
            activation=self.activation,
            drops=self.drops,
            recorder=self.recorder,
            tasks=tasks,
        )
        self.readiness = DeploymentReadiness(
            parts, self.gate, switches, self.switch_advisor, self.rollout, exchange
        )
        self.rollout_proposer = RolloutProposer(
            parts.engine,
            self.gate,
            exchange,
            self.rollout.reports,
            handover=self.handover,
            requests=self.switch_requests,
            tasks=tasks,
        )
        self.timers = TimerRunner(
            parts,
            self.adapter,
            self.schedule_service.state,
            self.admission,
            self.gate,
            applied=applied,
            reported=self.reported,
            logged_name=self.logged_name,
            check_trusted=self.divergence.check_commands,
        )
        self.timekeeper = Timekeeper(
            parts,
            self.time,
            self.timers,
            applied=applied,
            tasks=tasks,
            files=self.files,
            reported=self.reported,
            can_log=lambda: self.deduplicates,
            on_founding=self.activation.note_founding,
            founding_entries=lambda: self.coordinator.founding_entries(
                self.activation.next_release()
            ),
            next_release=self.activation.next_release,
            on_set_back=self.monitor.hasher.schedule,
        )

    def header(self) -> bytes:
        """Return the headers for new commands: a pending Raftyard activation, then the label.

        A member whose label the group has not taken omits the activation. An activation cannot be
        undone, so it would prevent a rollback to a program with an older Raftyard release.
        """
        may_activate = self.gate.is_current or self.gate.is_founding
        return (self.activation.header() if may_activate else b"") + self.gate.header()

    def _may_replay(self, index: int, digest: bytes, command: bytes | None) -> bool:
        """Return whether this member can repeat an entry of another label with the same effect.

        It can if only code that commands do not use was edited since it applied the entry, or if
        an on-disk machine has stored the outcome, so that the command does not run again.
        """
        if digest.hex() in self.recorder.replayable_labels:
            return index <= self.failures.resolver.earlier_applied_max
        machine = self.machine
        return bool(
            command and isinstance(machine, DurableGroupMachine) and machine.skips(index, command)
        )

    def _first_compared_index(self) -> int | None:
        """Return the first index at which a difference may stop the member; None if none may.

        During a switch, a migration may have succeeded on only some members. The switch repairs
        that itself, so hashes count only from its last step. Before the activation, members of an
        older release would keep answering, and could be the ones that are wrong.
        """
        state = self.gate.state.value
        is_active = DIVERGENCE_STOPS_ANSWERS.applies_in(self.time.release)
        is_comparable = is_active and self.gate.is_current and not state.is_migrating
        return state.step_index if is_comparable else None

    def _changed_index(self) -> int:
        return max(self.machine.changed_at.get(name, 0) for name in self.router.adapters)

    async def _save_if_allowed(self) -> None:
        if self.attachment.may_save():
            await self.attachment.save_state()

    def _use(self, attachment: Attachment) -> None:
        """Build the state machine and the list of services that ``attachment`` calls for."""
        self.attachment = attachment
        self.services = attachment.services()
        self.deduplicates = self.call_service in self.services
        """False for a plain machine, whose log has no headers and no commands of services."""
        self.machine = attachment.machine_class(self, self.services)
        self.failures.after_vote = self.machine.pass_vote
        own_entries = (*LOGGED_STEPS, *LOGGED_MIGRATIONS) if self.gate in self.services else ()
        self.without_header = Layer.without_header + own_entries
        self.kinds = (
            CallKinds(self.router, self.gate)
            if self.deduplicates
            else PlainKinds(self.adapter.machine)
        )

    def may_skip_unapplied(self) -> bool:
        return self.gate in self.services and self.gate.may_skip_unapplied()

    def can_wait(self, command: bytes) -> bool:
        """Return whether an on-disk machine lets a command wait briefly to join a later batch.

        The command's headers are removed only if a machine agrees, because that copies the command.
        """
        for name, adapter in self._stores.items():
            if adapter.machine._raftyard_can_wait(command):
                _, call = self.attachment.split_headers(command)
                if call.startswith(self.router.logged(name, b"")):
                    return True
        return False

    def deduplication_clock_ms(self) -> int | None:
        """Return the timestamp for a call's deduplication header; None for a plain machine."""
        return self.parts.clock.now_ms() if self.deduplicates else None

    async def wait_changed(self, name: str, after_index: int) -> int:
        """Return the applied index once a machine has changed after ``after_index``.

        Both indexes are like ``machine.applied_index``, which advances within a batch. A loop that
        passed the node's applied index would never wait during that batch.

        Raises:
            Halted, Stopped: this node applies nothing any more.
        """
        name = self.attachment.resolve(name)
        while self._failure is None and self.machine.changed_at.get(name, 0) <= after_index:
            await self.wait_set(self.machine.changes[name])
        if self._failure is not None:
            raise self._failure
        return self.machine.applied_index

    async def wait_emitted(self, name: str) -> None:
        """Wait until a machine emits an event, or the state is replaced; see ``wait_set``."""
        await self.wait_set(self.machine.emissions[self.attachment.resolve(name)])

    async def wait_set(self, event: asyncio.Event) -> None:
        """Wait for an event of ``machine.changes`` or ``machine.emissions``.

        Raises:
            Halted, Stopped: this node applies nothing any more.
            ReadFailed: its state differs, so the caller must wait on another member.
        """
        if self._failure is None:
            await event.wait()
        if self._failure is not None:
            raise self._failure
        self.check_trusted(linearizable=False)

    def _wake_waiters(self) -> None:
        for events in (self.machine.changes, self.machine.emissions):
            while events:
                events.popitem()[1].set()

    def events(self, name: str, after: int, limit: int) -> list[Event]:
        """Return a machine's serialized events with their positions; see ``EventHistory.read``."""
        return self.machine.events.read(self.attachment.resolve(name), after, limit)

    def event_position(self) -> int:
        """Return the position after the events of all applied commands."""
        return self.attachment.event_position()

    def command_stats(self) -> dict[tuple[str, str], tuple[int, int, int, float]]:
        """Return the calls, failures, errors and seconds of each machine and command."""
        return {
            (name, method): (stats.calls, stats.failures, stats.errors, stats.seconds)
            for name, adapter in self.router.with_methods.items()
            for method, stats in adapter.stats.copy().items()
        }

    def slow_calls(self) -> dict[tuple[str, str, str], int]:
        """Return the number of slow calls by machine, "command" or "query", and method."""
        return {
            (name, *call): count
            for name, adapter in self.router.with_methods.items()
            for call, count in dict(adapter.slow_calls.counts).items()
        }

    def versions(self) -> dict[str, MachineVersion]:
        """Return the versions of each method machine."""
        return {name: each.status() for name, each in self.router.versions.items()}

    def logged_name(self, name: str) -> str:
        """Return the name by which all members know a machine, even if this program renamed it."""
        programs = self.monitor.exchange.table.programs().values()
        return logged_name(self.router, programs, self.attachment.resolve(name))

    def prepare_command(self, command: bytes) -> bytes | Coroutine[Any, Any, bytes]:
        """Check a command before it is logged. Returns a coroutine if the check must wait."""
        if len(command) > LARGE_BYTES or self.large_checks.waiting:
            return self.large_checks.run(len(command), self.machine.prepare_command, command)
        return self.machine.prepare_command(command)

    def begin_query(self, request: Any, ends_s: float) -> Any:
        """Route a query to its machine, and return its answer or a pending answer."""
        adapter, request = self.machine.route_query(request)
        if can_leave_loop(adapter):
            return self.queries.add(adapter, request, ends_s)
        answer = adapter.query(request)
        if type(answer) is ThreadAnswer:
            answer.ends_s, answer.on_skip = ends_s, self._note_skip
        return answer

    # -- Layer ---------------------------------------------------------------------------------

    @property
    def admits_commands(self) -> bool:
        return self.admission.admits_all and not self.divergence.is_stopped

    @property
    def admits_reads(self) -> bool:
        must_wait = self.timekeeper.is_starting or self.admission.needs_setup
        return self.gate.is_settled and self.divergence.is_informed and not must_wait

    @property
    def saves_in_pause(self) -> bool:
        progress = self.switch_reports.own
        return progress.is_blocked and progress.must_save

    @property
    def may_apply_slowly(self) -> bool:
        return self.is_replay or self.gate.state.value.is_migrating

    def open(self) -> None:
        """Match the machines with the data directory and attach them, before the engine starts.

        Raises:
            ConfigError: a machine belongs to another running member.
            StorageError: the data directory belongs to other machines.
        """
        attachment = attach_to(self, MachineRecord(self.parts.engine.data_directory))
        attachment.open()  # it can change the names of the machines
        self._use(attachment)
        for service in self.services:
            service.open()
        attachment.attach()

    def open_storage(self) -> None:
        self.attachment.open_storage(self._resources)

    def start(self) -> None:
        self.attachment.write_record()
        if self._failure is None:
            self._running = list(self.router.adapters.values())
            for adapter in self._running:
                adapter.is_running = True
            if not self.is_replay:
                self._trace_commands()
            for service in self.services:
                service.start()
            self.attachment.start()

    def _trace_commands(self) -> None:
        engine, now_ms = self.parts.engine, self.parts.clock.wall_ms()
        for name, adapter in self.router.with_methods.items():
            adapter.commands.spans = CommandSpans(
                name, engine.node_id, now_ms, engine.status().log_index
            )

    def fail(self, error: ConsensusError) -> None:
        self._failure = self._failure or error
        for adapter in self._running or ():
            adapter.is_running = False
        self._running = None
        for service in self.services:
            service.close()
        self.tasks.cancel()
        self._wake_waiters()
        self.queries.fail(error)

    async def stop(self, finish_commands: Callable[[], Awaitable[None]]) -> None:
        saves = self._running is not None and self.attachment.may_save()
        self.fail(Stopped("the node was stopped"))
        try:
            if saves:
                async with idle_timeout(SAVE_TIMEOUT_S, self.parts.applier.progress):
                    await self.learner_commands.drain()
                    await finish_commands()
                    self.monitor.stopped_cleanly(self.machine.applied_index)
                    await self.attachment.save_state()
        except Exception as error:
            reason = str(error) if isinstance(error, ConsensusError) else type(error).__name__
            if isinstance(error, TimeoutError):
                work = "a command" if self.parts.applier.scheduler.has_batches else "saving"
                reason = f"{work} has not finished in {SAVE_TIMEOUT_S:g} s"
            replays = "the state was not saved; the next start applies the log"
            log.warning(NEEDS_SAME_RELEASE if self.gate.label else replays, reason=reason)
        finally:
            await self.tasks.stop()
            if self.files.is_started:
                last_job = self.files.submit(lambda: None)  # it runs after all earlier writes
                await asyncio.wrap_future(last_job)
            self.files.close()

    def close(self) -> None:
        with self._resources:
            self.machine.close()

    def delivered_in_pause(self, batch: Sequence[Committed]) -> None:
        if any(has_step(run.commands) for run in batch):  # commands may wait for this member
            self.monitor.exchange.request()

    def stored_position(self) -> Position:
        return self.machine.stored_position()

    def damage(self, after_index: int) -> str:
        lost_index, reason = self.machine.lost_state
        return reason if lost_index > after_index else ""

    def discard(self) -> None:
        self.attachment.discard()
        self.divergence.note_discarded()

    async def admit(
        self, commands: Sequence[bytes], timeout_s: float
    ) -> tuple[dict[int, ConsensusError], float]:
        refused: dict[int, ConsensusError] = {}
        if not self.divergence.is_stopped:
            refused, timeout_s = await self.admission.admit(commands, timeout_s)
        if self.divergence.is_stopped:
            error = ProposalDropped(self.divergence.problem())
            refused = dict.fromkeys(range(len(commands)), error)
        return refused, timeout_s

    def check_can_catch_up(self) -> None:
        if not self.gate.is_settled:
            self.gate.check_can_catch_up()

    async def admit_read(self, timeout_s: float) -> None:
        if self.timekeeper.is_starting:
            # The first reads see the group's time, and the identity of a restored group.
            await self.timekeeper.wait_started(timeout_s)
            if not self.parts.state.is_running:
                raise self.parts.state.error()
            await self.parts.reads.wait(timeout_s)
        if not self.divergence.is_informed:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self.monitor.exchange.known.wait(), timeout_s / 2)
        await self.gate.wait_readable(timeout_s)
        if self.admission.needs_setup:
            await self.admission.wait_for_setup(timeout_s, ReadFailed)

    def check_state(self) -> None:
        self.failures.check_state()
        if not self.gate.is_settled:
            self.gate.check_readable()

    def check_trusted(self, *, linearizable: bool) -> None:
        if self.divergence.is_stopped:
            self.divergence.check_reads(linearizable=linearizable)

    def query(self, request: Any, ends_s: float) -> Any:
        answer = self.begin_query(request, ends_s)
        if type(answer) is MemoryAnswer:
            self.queries.run_soon()
        return answer

    async def answer(self, request: bytes) -> bytes | None:
        return await answer_request(self.services, request)

    def can_lead(self) -> bool:
        return self.gate.is_settled and self.queries.long_query() is None

    def applied_calls(self) -> int:
        return sum(calls for calls, *_ in self.command_stats().values())

    def needs_same_program(self) -> bool:
        if not (self.gate.label and self.attachment.may_save()):
            return False
        saved_index = max(self.machine.restored_index, self.machine.position().index)
        return self.parts.applier.delivered_index > saved_index

    def needs_log(self) -> bool:
        if self.monitor.replay.index < math.inf:  # it has not been compared with the last run
            return True
        return self.attachment.needs_log(self.machine.applied_index) or not self.gate.is_current

    def check_compaction(self) -> None:
        self.machine.kept_log.check_compaction()

    def problems(self) -> list[str]:
        if self._running is not None:
            self.monitor.ask_machines()
        if any(versions.has_migrated for versions in self.router.versions.values()):
            self.reported.warn("class", {})  # startup found these in the unmigrated data
        of_services = [each for service in self.services for each in service.problems()]
        stuck = filter(None, [self.queries.problem()])
        problems = [*super().problems(), *self.reported.texts(), *of_services, *stuck]
        return self.coordinator.with_remedies(problems)
