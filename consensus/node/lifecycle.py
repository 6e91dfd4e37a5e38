"""The start, stop and halt of a node, its status, and the methods that its engine calls."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from functools import cached_property
from typing import Final, Self

from consensus.engine import Engine
from consensus.errors import (
    CommandTooLarge,
    ConsensusError,
    DataDamaged,
    Halted,
    OutcomeUnknown,
    ReadFailed,
    Removed,
    Stopped,
    StorageError,
    Unsupported,
)
from consensus.group.checks import reports
from consensus.group.failures.resolver import QUESTION, Resolver
from consensus.group.member import GroupMember
from consensus.group.time import timekeeper
from consensus.group.time.timers import TimerRunner
from consensus.machines.state_hash import state_hash_steps
from consensus.node.applier import Applier
from consensus.node.leadership import LeaderRetry
from consensus.node.proposals import ProposalQueue
from consensus.node.reads import LinearizableReads
from consensus.runtime import failpoints, forksafety
from consensus.runtime.clock import Clock, SteadyClock, SystemClock
from consensus.runtime.deadlines import Deadlines
from consensus.runtime.logs import get_logger, without_message
from consensus.runtime.steps import wait_steps
from consensus.statemachine import NodeContext, StateMachine, StateSnapshot, Step, Steps
from consensus.types import (
    Committed,
    EngineStatus,
    NodeStatus,
    Position,
    ProposalId,
)

log = get_logger("consensus.node.node")

PROPOSE_TIMEOUT_S: Final = 7.0
READ_TIMEOUT_S: Final = 7.0
STOP_WAIT_S: Final = 1.0
"""A node that saves its state at a stop first waits this long for its pending proposals."""

_STOPPED: Final = "the node was stopped before the proposal was applied"

AnswerHandler = Callable[[bytes], Awaitable[bytes]]


class NodeLifecycle:
    """The part of ``Node`` that connects its components. ``Node`` adds the calls."""

    def __init__(
        self,
        machine: StateMachine,
        engine: Engine,
        *,
        answer: AnswerHandler | None = None,
        answer_waits: bool = True,
        skip_calls: Sequence[str] = (),
        checking: bool = False,
        compare: bool = False,
        pause_at: int = 0,
        clock: Clock | None = None,
    ) -> None:
        if isinstance(machine, type):
            raise TypeError(
                f"{machine.__name__} is a class; pass an instance of it, {machine.__name__}()"
            )
        self.machine = machine
        self.engine = engine
        self._prepare_command: Callable[[bytes], bytes] | None = None
        self._command_bytes_max = engine.command_bytes_max
        self._answer = answer
        self._answer_waits = answer_waits
        self._clock = SteadyClock(clock or SystemClock())
        self._deadlines = deadlines = Deadlines()
        self._leader_retry = LeaderRetry(engine, deadlines)
        self._proposals = ProposalQueue(engine, self._clock, deadlines)
        self._resolver = resolver = Resolver(
            engine,
            self._proposals.propose_vote,
            lambda: self.group.members_are_current(),
            lambda: self.position().index,
            pause_at,
        )
        self._applier = Applier(
            machine,
            engine,
            self._clock,
            self._proposals,
            resolver,
            halt=self.halt,
            rebuild=self.rebuild,
        )
        context = NodeContext(
            skipped_calls=frozenset(skip_calls),
            clock_ms=self._clock.now_ms,
            command_bytes_max=engine.command_bytes_max,
        )
        self.group = GroupMember(
            machine, engine, context, resolver, checking=checking, compare=compare
        )
        self._admission = self.group.admission
        self._proposals.header = self.group.activation.header
        self._timekeeper = timekeeper.Timekeeper(
            engine, self._clock, self._proposals, self._applier, self.group
        )
        self.timers = TimerRunner(self.group, self._clock, self._proposals)
        self._is_storage_open = False
        self._reads = LinearizableReads(engine, self._applier, deadlines, READ_TIMEOUT_S)
        self._running = False
        self._stopped = False
        self._halted: asyncio.Future[str] | None = None
        self._halted_reason = ""
        self.logged_halt_reason = ""
        """Why the node halted, without arguments or messages of the machine's exceptions."""
        self._removed = False
        self._wants_restart = False

    @cached_property
    def _loop(self) -> asyncio.AbstractEventLoop:
        """The running event loop; ``asyncio.get_running_loop`` makes a system call."""
        return asyncio.get_running_loop()

    async def start(self) -> None:
        """Start the engine and begin to apply commands.

        Raises:
            StorageError: the data directory cannot be used.
            ConfigError: an address or setting is wrong.
        """
        failpoints.arm_from_environment()
        forksafety.notify_in_children(self)
        self._loop = asyncio.get_running_loop()
        self._halted = self._loop.create_future()
        self._running = True
        group = self.group
        group.open()
        self._resolver.load()
        if group.is_compared:
            self._timekeeper.open()
        if not group.adapter.is_durable:
            self._open_storage()
        # Not for a machine that accepts any bytes, because the call would slow down every proposal.
        if (
            group.deduplicates
            or type(self.machine).prepare_command is not StateMachine.prepare_command
        ):
            self._prepare_command = group.machine.prepare_command
        await self.engine.start(self)
        self._open_storage()
        group.start(
            self._applier.run_between_batches,
            self._task_failed,
            self._propose_setup,
            lambda: self._reads.wait(self.engine.scaled_timeout_s(READ_TIMEOUT_S)),
        )
        if self._running and group.is_compared:
            self._timekeeper.start(self._task_failed, self.timers.run)
        with contextlib.suppress(ConsensusError):  # the node has halted
            self._resolver.start(self._applier.engine_started(), expects_votes=group.is_compared)
            await self._applier.wait_delivered()

    def _open_storage(self) -> None:
        if not self._is_storage_open:
            self._is_storage_open = True
            self.group.open_storage()
            self._applier.start(self.group.machine)

    async def stop(self) -> None:
        """Stop the engine, fail all pending calls and close the machine. Safe to call twice.

        The state is saved first, so that the next start, perhaps of a new release, applies no
        command again. That of a plain ``StateMachine`` is saved only with ``compare=True``.
        """
        if self._stopped:
            return
        self._stopped = True
        self._running = False
        self._proposals.close()
        self._leader_retry.close()
        self._timekeeper.close()
        try:
            await self._timekeeper.wait_closed()
            await self.group.stop(self._finish_commands)
            await self._applier.stop()
        finally:
            self._resolver.close()
            await self.engine.stop()
        self._applier.close()
        self._proposals.fail_sent(OutcomeUnknown(_STOPPED))
        self._fail_reads(Stopped("the node was stopped"))
        self._reads.close()
        self.group.close()

    async def _finish_commands(self) -> None:
        await self._proposals.wait_idle(STOP_WAIT_S)
        await self._applier.wait_delivered()
        self._proposals.fail_sent(OutcomeUnknown(_STOPPED))

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.stop()

    async def _propose_setup(self, command: bytes) -> None:
        """Propose a command for which other calls wait."""
        if len(command) > self._command_bytes_max:
            raise ValueError(f"a migration is too large: {self._too_large(command)}")
        timeout_s = self.engine.scaled_timeout_s(PROPOSE_TIMEOUT_S)
        await self._proposals.propose_all([command], timeout_s, self._loop)

    def clock_ms(self) -> int:
        """Return the timestamp of a command proposed now, in milliseconds since the epoch."""
        return self._clock.now_ms()

    def date_ms(self) -> int:
        """Return ``context.now()`` of a command proposed now, in milliseconds since the epoch."""
        return self._clock.now_ms() + self.group.machine.time.offset_ms

    def clock_deviation_s(self) -> float:
        """Return how far this member's wall clock is ahead of the time of its group."""
        return self._timekeeper.deviation_ms / 1000

    def status(self) -> NodeStatus:
        """Return the status of this node and what it knows about its group."""
        return NodeStatus(
            engine=self.engine.status(),
            applied_index=self._applier.applied.index,
            applied_term=self._applier.applied.term,
            pending_proposals=len(self._proposals.pending) + len(self._leader_retry.waiting),
            halted=self._halted_reason,
            removed=self._removed,
            problems=(
                *filter(None, [self._resolver.problem()]),
                *self.group.problems(),
            ),
            paused_index=self._resolver.paused_index,
            versions=self.group.versions(),
        )

    def watch_status(self) -> AsyncIterator[EngineStatus]:
        """Yield the engine's status now and after each change of term, role, leader or members."""
        return self.engine.watch_status()

    def state_hash(self) -> tuple[int, bytes]:
        """Return the applied index and the hash of the machine's state, equal on all members.

        For tests: it reads the whole state and blocks the event loop meanwhile.
        """
        self._applier.finish_applying()
        return self._applier.applied.index, self.group.adapter.state_hash()

    async def compute_state_hash(self) -> tuple[int, bytes]:
        """Return the same as ``state_hash``, without blocking the event loop for long."""

        def steps() -> Steps[tuple[int, bytes]]:
            index = self._applier.applied.index
            return index, (yield from state_hash_steps(self.group.adapter))

        return await self._applier.run_between_batches(steps())

    @property
    def stopped_at(self) -> range:
        """The indexes of the commands of which one has halted the node; usually one or none."""
        return self._applier.stopped_at

    async def wait_paused(self) -> None:
        """Wait until the node is paused or has passed ``pause_at``; see ``wait_applied``."""
        await self._applier.wait_paused(self._resolver.pause_at)

    async def skip_entry(self, index: int) -> None:
        """Ask the group to skip the command at which this node is paused; see ``Replica``."""
        if not self._running:
            raise self._not_running()
        await wait_steps(self._resolver.skip_steps(index))

    async def wait_halted(self) -> str:
        """Wait until the node halts and return the reason."""
        assert self._halted is not None, "start the node first"
        return await asyncio.shield(self._halted)

    def is_halted(self) -> bool:
        """Return whether the node has halted: it applies nothing any more."""
        return bool(self._halted_reason)

    @property
    def wants_restart(self) -> bool:
        """Whether the node halted for a reason that a restart removes."""
        return self._wants_restart

    def halt(self, reason: str, logged_reason: str = "") -> None:
        """Stop applying commands and fail all pending calls; ``wait_halted`` returns ``reason``.

        ``logged_reason`` replaces a reason that may contain user data in the log.
        """
        if self._halted_reason:
            return
        self._halted_reason = reason
        self._running = False
        self.logged_halt_reason = logged_reason or reason
        log.error("node halted", reason=self.logged_halt_reason)
        self._proposals.close()
        self._proposals.fail_sent(OutcomeUnknown(f"the node halted: {reason}"))
        self._fail_reads(self._not_running())
        self._leader_retry.close()
        if self._halted is not None and not self._halted.done():
            self._halted.set_result(reason)

    def rebuild(self, reason: str) -> None:
        """Halt because the machine's data on disk are damaged.

        If the other members have the data, the next start rebuilds the machine from them; see
        ``wants_restart``.
        """
        if self._halted_reason:
            return
        try:
            self.engine.distrust(reason)
        except (Unsupported, StorageError) as error:
            self.halt(f"{reason} {error}")
            return
        self._wants_restart = True
        self.halt(f"{reason} At the next start it is rebuilt from the other members")

    def forked(self) -> None:
        """Disable the copy of this node in a forked child process."""
        self._running = False
        self._stopped = True
        self._halted_reason = "this process was forked; only its parent may use the node"

    def _task_failed(self, error: Exception) -> None:
        if isinstance(error, DataDamaged):
            self.rebuild(str(error))
        else:
            log.error("a task of the node failed", exc_info=without_message(error))
            reason = f"a task of the node failed: {type(error).__name__}"
            self.halt(f"{reason}: {error}", reason)

    def _fail_reads(self, error: ConsensusError) -> None:
        self._timekeeper.close()
        self.group.fail(error)
        self._applier.fail(error)
        self._reads.fail(error)

    def _too_large(self, command: bytes) -> CommandTooLarge:
        return CommandTooLarge(
            f"a command of {len(command)} bytes was not logged: at most "
            f"{self._command_bytes_max} are allowed"
        )

    def _not_running(self) -> ConsensusError:
        if self._halted_reason:
            return (Removed if self._removed else Halted)(self._halted_reason)
        if self._stopped:
            return Stopped("the node was stopped")
        return ConsensusError("the node was not started: use `async with`, or await start()")

    # -- EngineHost: called by the engine ------------------------------------------------------

    def position(self) -> Position:
        """Return the position up to which the machine's state is on disk."""
        self._open_storage()
        return self.group.machine.position()

    def damage(self, after_index: int) -> str:
        """Return how a state on disk that may be later than ``after_index`` was lost, or ""."""
        self._open_storage()
        lost_index, reason = self.group.machine.lost_state
        return reason if lost_index > after_index else ""

    def discard(self, reason: str) -> None:
        """Discard the machine's state, which belongs to another log."""
        self._open_storage()
        self._applier.discard(reason)

    def committed(self, batch: Sequence[Committed]) -> None:
        """Apply committed commands and return the results to their callers."""
        self._applier.apply(batch)

    def dropped(self, proposal: ProposalId, error: ConsensusError) -> None:
        """Raise ``error`` in the caller of a proposal that the engine does not deliver."""
        self._proposals.drop(proposal, error)

    async def between_batches(self) -> None:
        """Wait until ``snapshot`` can be called without blocking, up to the caller's next await."""
        await self._applier.between_batches()

    def snapshot(self) -> tuple[Position, StateSnapshot]:
        """Return a snapshot of the machine and its position.

        Raises:
            SnapshotFailed: the machine's ``snapshot`` raised an exception.
        """
        return self._applier.snapshot()

    def restore_steps(self, position: Position, chunks: Iterable[bytes]) -> Iterator[Step]:
        """Replace the machine's state with a snapshot, in steps."""
        return self._applier.restore_steps(position, chunks)

    async def answer(self, request: bytes) -> bytes:
        """Answer another member's ``ask_leader`` request.

        Raises:
            ReadFailed: this node was created without an ``answer`` handler.
        """
        if request.startswith(timekeeper.REQUEST):
            if not self.group.is_compared:
                raise ReadFailed(timekeeper.NO_HANDLER)
            return await self._timekeeper.answer(request)
        if self.group.is_compared and request.startswith(reports.REQUEST):
            return self.group.monitor.exchange.answer(request)
        if request.startswith(QUESTION):
            return await self._resolver.answer(request)
        if self._answer is None:
            raise ReadFailed(timekeeper.NO_HANDLER)
        if self._answer_waits:
            await self._applier.wait_delivered()
        return await self._answer(request)

    def removed(self, reason: str) -> None:
        """Halt because a committed change removed this member from its group."""
        if not self._halted_reason:
            self._removed = True
            self.halt(reason)
