"""The node connects one state machine to one engine.

The path of a write, with the function of each step:

1. ``Node.propose`` checks the command.
2. ``ProposalQueue.add`` adds it to the batch of this event-loop iteration.
3. ``Engine.propose`` replicates the batch.
4. ``Node.committed`` receives it from the engine once it is committed.
5. ``Applier.apply`` applies it to the state machine.
6. ``ProposalQueue.resolve`` returns the result to the caller, on the member that proposed.

The path of a linearizable read: ``Node.query``, ``LinearizableReads.wait``, ``Engine.read_index``,
``Applier.wait_applied``, ``StateMachine.query``.

``GroupMember`` attaches the machine: it opens, checks, saves and closes it.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future
from functools import cached_property, partial
from typing import Any, Final

from consensus.checks import reports
from consensus.engine import Engine
from consensus.errors import (
    CommandTooLarge,
    ConsensusError,
    DataDamaged,
    FeatureUnavailable,
    Halted,
    NotLeader,
    OutcomeUnknown,
    ProposalDropped,
    QueueFull,
    ReadFailed,
    Removed,
    Stopped,
    StorageError,
    Unsupported,
)
from consensus.failures.resolver import QUESTION, Resolver
from consensus.group.member import GroupMember
from consensus.machines.query_threads import PendingAnswer
from consensus.node.applier import Applier
from consensus.node.leadership import LeaderRetry
from consensus.node.proposals import ProposalQueue
from consensus.node.reads import LinearizableReads
from consensus.runtime import failpoints, forksafety
from consensus.runtime.clock import Clock, SteadyClock, SystemClock
from consensus.runtime.deadlines import Deadlines
from consensus.runtime.logs import get_logger, without_message
from consensus.runtime.steps import wait_steps
from consensus.statemachine import NodeContext, StateMachine, StateSnapshot, Step
from consensus.types import (
    Applied,
    Committed,
    Consistency,
    EngineStatus,
    MemberChange,
    NodeId,
    NodeStatus,
    Position,
    ProposalId,
)

log = get_logger(__name__)

PROPOSALS_PENDING_MAX: Final = 20_000
"""Pending proposals of one node. Further ones are refused with ``QueueFull``."""

PROPOSE_TIMEOUT_S: Final = 7.0
READ_TIMEOUT_S: Final = 7.0
CHANGE_TIMEOUT_S: Final = 7.0
STOP_WAIT_S: Final = 1.0
"""A node that saves its state at a stop first waits this long for its pending proposals."""

_STOPPED: Final = "the node was stopped before the proposal was applied"

AnswerHandler = Callable[[bytes], Awaitable[bytes]]


def _queue_full() -> QueueFull:
    return QueueFull(f"{PROPOSALS_PENDING_MAX} proposals are pending on this node")


class Node:
    """One member of a group that replicates a state machine.

    Example::

        async with Node(Counter(), engine) as node:
            applied = await node.propose(Counter.encode("add", amount=5))
            value = await node.query(Counter.encode("read"))

    Args:
        machine: the state machine. Only the node may call it from now on.
        engine: replicates the commands; the node starts and stops it.
        answer: answers ``ask_leader`` requests of other members while this node leads.
        answer_waits: call ``answer`` only after ``wait_delivered``.
        skip_calls: names of logged calls that a ``MethodMachine`` skips if it does not know them;
            otherwise such a call halts the node. Set the same names on all members.
        checking: check each call against the rules for commands, at a cost that grows with the
            state. A call that breaks one raises ``AssertionError``.
        compare: let the members also compare the states of a machine that is neither a
            ``MethodMachine`` nor a ``MachineSet``.
        pause_at: apply no command from this index on, to read the state before that command.
        clock: wall clock for the timestamps of commands; simulations replace it.

    Raises:
        TypeError: ``machine`` is a class instead of an instance.
    """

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
        context = NodeContext(skipped_calls=frozenset(skip_calls), clock_ms=self._clock.now_ms)
        self.group = GroupMember(
            machine, engine, context, resolver, checking=checking, compare=compare
        )
        self._admission = self.group.admission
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
        group.start(self._applier.run_between_batches, self._task_failed, self._propose_setup)
        with contextlib.suppress(ConsensusError):  # the node has halted
            self._resolver.start(self._applier.engine_started())
            await self._applier.wait_delivered()

    def _open_storage(self) -> None:
        if not self._is_storage_open:
            self._is_storage_open = True
            self.group.open_storage()
            self._applier.start(self.group.machine)

    async def stop(self) -> None:
        """Stop the engine, fail all pending calls and close the machine. Safe to call twice.

        A ``MethodMachine`` or ``MachineSet`` is saved first, so that the next start, perhaps of a
        new release, applies no command again.
        """
        if self._stopped:
            return
        self._stopped = True
        self._running = False
        self._proposals.close()
        self._leader_retry.close()
        try:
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

    async def __aenter__(self) -> Node:
        await self.start()
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.stop()

    def prepare_command(self, command: bytes) -> bytes:
        """Check a command and return it as ``propose_batch`` takes it.

        Raises:
            InvalidCommand: the machine does not accept the command.
        """
        return self.group.machine.prepare_command(command)

    async def propose(
        self,
        command: bytes,
        timeout_s: float = PROPOSE_TIMEOUT_S,
        *,
        feature_level: int = 0,
        leader_timeout_s: float | None = None,
    ) -> Applied:
        """Replicate a command and return the result of applying it on this member.

        If the group has no leader or changes it, the command waits for the next leader. It is
        proposed again only if it was certainly not applied.

        Args:
            command: what the machine's ``apply`` receives, as from ``MethodMachine.encode``.
            timeout_s: how long to wait for the result, in seconds.
            feature_level: lowest feature level that every member must have declared to its engine.
                For commands that older releases of a program do not know.
            leader_timeout_s: how many seconds of ``timeout_s`` may pass without a leader; None for
                all of them.

        Raises:
            NotLeader: there was no leader in time; the command was not applied.
            ProposalDropped: the command was not applied and can be retried. Subclasses:
                ``QueueFull``, ``FeatureUnavailable`` (a member is or may be below
                ``feature_level``).
            OutcomeUnknown: the command may have been applied, or may be applied later.
            Halted, Stopped: this node accepts no proposals any more.
            InvalidCommand: the machine does not accept the command, here or in the release of
                another member; it was not logged.
            CommandTooLarge: it exceeds ``Engine.command_bytes_max``; it was not logged.
            TypeError: the command is not bytes.
        """
        if not self._running:
            raise self._not_running()
        if not isinstance(command, bytes):
            raise TypeError(
                f"a command is bytes, not {type(command).__name__}: use the machine's encode()"
            )
        checked = command if self._prepare_command is None else self._prepare_command(command)
        if not self._admission.admits_all:
            refused, timeout_s = await self._admission.admit([checked], timeout_s)
            if refused:
                raise refused[0]
        if len(checked) > self._command_bytes_max:
            raise self._too_large(checked)
        if feature_level and self.engine.status().feature_level < feature_level:
            raise FeatureUnavailable(
                f"not every member has declared feature level {feature_level}: upgrade all members"
            )
        if len(self._proposals.pending) + len(self._leader_retry.waiting) >= PROPOSALS_PENDING_MAX:
            raise _queue_full()
        applied: asyncio.Future[Applied] = self._loop.create_future()
        sequence, timeout = self._proposals.add(checked, timeout_s, applied)
        try:
            return await applied
        except ProposalDropped as error:
            if leader_timeout_s == 0:
                raise
            dropped = error
        finally:
            self._proposals.remove(sequence, timeout)
        # Not a closure: its variables would slow down every proposal.
        repeat = partial(self.propose, command, feature_level=feature_level, leader_timeout_s=0)
        ends_s = timeout.ends_s
        leader_s = timeout_s if leader_timeout_s is None else leader_timeout_s
        return await self._leader_retry.run(repeat, dropped, ends_s, ends_s - timeout_s + leader_s)

    async def propose_batch(
        self, commands: Sequence[bytes], timeout_s: float = PROPOSE_TIMEOUT_S
    ) -> list[Applied | ConsensusError]:
        """Propose each command once; return its result, or the error that ``propose`` raises.

        It is faster than a task for each command. It does not wait for a leader, and the commands
        must be results of ``prepare_command``.
        """
        if not self._running:
            return [self._not_running() for _ in commands]
        refused: dict[int, ConsensusError] = {}
        if not self._admission.admits_all:
            refused, timeout_s = await self._admission.admit(commands, timeout_s)
        proposals = self._proposals
        room = PROPOSALS_PENDING_MAX - len(proposals.pending) - len(self._leader_retry.waiting)
        limit = self._command_bytes_max
        if not refused and 0 < len(commands) <= room and max(map(len, commands)) <= limit:
            return await proposals.propose_all(commands, timeout_s, self._loop)
        accepted: list[bytes] = []
        for place, command in enumerate(commands):
            if place in refused:
                continue
            if len(command) > limit:
                refused[place] = self._too_large(command)
            elif len(accepted) >= room:
                refused[place] = _queue_full()
            else:
                accepted.append(command)
        outcomes = await proposals.propose_all(accepted, timeout_s, self._loop)
        for place in sorted(refused):
            outcomes.insert(place, refused[place])
        return outcomes

    async def _propose_setup(self, command: bytes) -> None:
        """Propose a command for which other calls wait."""
        if len(command) > self._command_bytes_max:
            raise ValueError(f"a migration is too large: {self._too_large(command)}")
        await self._proposals.propose_all([command], PROPOSE_TIMEOUT_S, self._loop)

    async def query(
        self,
        request: Any,
        consistency: Consistency = Consistency.LINEARIZABLE,
        timeout_s: float = READ_TIMEOUT_S,
    ) -> Any:
        """Return the answer of this member's machine to a read-only request.

        Args:
            request: what the machine's ``query`` receives, as from ``MethodMachine.encode``.
            consistency: whether the answer must include every write acknowledged before.
            timeout_s: how long a linearizable query may take, in seconds.

        Raises:
            ReadFailed: a linearizable query was not confirmed within ``timeout_s`` seconds.
            Halted, Stopped: this node answers no queries any more.
        """
        if not self._running:
            raise self._not_running()
        if type(consistency) is not Consistency:
            consistency = Consistency(consistency)
        if consistency is Consistency.LINEARIZABLE:
            await self._reads.wait(timeout_s)
            if self._admission.needs_setup:
                await self._admission.wait_for_setup(timeout_s, ReadFailed)
        else:
            self.check_state()
        answer = self.group.machine.query(request)
        if type(answer) is Future:
            answer = asyncio.wrap_future(answer)
        elif type(answer) is not PendingAnswer:
            return answer
        deadline = self._deadlines.add(timeout_s, answer.cancel)
        try:
            return await answer
        except DataDamaged as error:
            self.rebuild(str(error))
            raise self._not_running() from error
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if deadline.pending or (task is not None and task.cancelling()):
                raise
            raise ReadFailed(f"the query did not end within {timeout_s:g} s") from None
        finally:
            deadline.cancel()

    async def read_index(self, timeout_s: float = READ_TIMEOUT_S) -> int:
        """Wait until this machine has applied every write acknowledged before the call.

        Returns:
            the index that the machine has applied.

        Raises:
            ReadFailed: not confirmed, or not applied, within ``timeout_s`` seconds.
            Halted, Stopped: this node answers no queries any more.
        """
        if not self._running:
            raise self._not_running()
        await self._reads.wait(timeout_s)
        if self._admission.needs_setup:
            await self._admission.wait_for_setup(timeout_s, ReadFailed)
        return self._applier.applied.index

    async def wait_applied(self, index: int) -> None:
        """Wait until this machine has applied ``index``.

        Raises:
            Halted, Stopped: this node applies nothing any more.
        """
        await self._applier.wait_applied(index)

    async def wait_delivered(self) -> None:
        """Wait until this machine has applied all commands that are known to be committed."""
        await self._applier.wait_delivered()

    def visible_index(self) -> int:
        """Return the highest index whose effect a query may have seen, also within a batch."""
        return max(self._applier.applied.index, self.group.machine.visible_index())

    def unapplied(self) -> Sequence[Committed]:
        """Return the committed commands that ``wait_delivered`` would wait for."""
        return self._applier.unapplied()

    async def take_snapshot(self) -> tuple[Position, StateSnapshot]:
        """Return a frozen snapshot and its position. The caller releases it.

        Raises:
            SnapshotFailed: the state cannot be stored, or is being replaced.
            ReadFailed: see ``check_state``.
        """
        self.check_state()
        return await self._applier.run_between_batches(self._applier.snapshot_steps())

    def check_state(self) -> None:
        """Raise ``ReadFailed`` if this member has no state of its group, or is paused in one."""
        if not self.engine.has_state:
            raise ReadFailed("this member has not received the state of its group yet")
        if self._proposals.refusal and not self._resolver.is_paused_on_request:
            raise ReadFailed(self._resolver.problem())  # the state may have a part of a command

    async def ask_leader(self, request: bytes, timeout_s: float = READ_TIMEOUT_S) -> bytes:
        """Return the answer of the leader's ``answer`` handler to ``request``.

        After a change of leader the next one is asked. A request may therefore be answered more
        than once, and only the last answer is returned.

        Raises:
            NotLeader: there was no leader in time.
            ReadFailed: no answer within ``timeout_s`` seconds.
            Halted, Stopped: this node takes no part in its group any more.
        """
        if not self._running:
            raise self._not_running()
        ends_s = asyncio.get_running_loop().time() + timeout_s
        try:
            return await self.engine.ask_leader(request, timeout_s)
        except (NotLeader, ReadFailed) as error:
            failed = error
        ask = partial(self.engine.ask_leader, request)
        return await self._leader_retry.run(ask, failed, ends_s, ends_s)

    async def change_membership(
        self, changes: Sequence[MemberChange], timeout_s: float = CHANGE_TIMEOUT_S
    ) -> None:
        """Change the members of the group, all changes or none.

        Any member may call this. It returns once the change is committed and applied here.

        Example::

            await node.change_membership([AddMember("d", "10.0.0.4:2380", learner=True)])

        Args:
            changes: applied in order.
            timeout_s: how long the change may take, in seconds.

        Raises:
            ChangeRefused: the change is not possible now; its subclasses name the reason.
            ChangeUnderWay, NotLeader: nothing was changed; retry.
            OutcomeUnknown: the change may have been made, or may be made later.
            Unsupported: the engine cannot change its members.
            Halted, Stopped: this node takes no part in its group any more. ``Removed`` if the
                change removed this member.
        """
        if not self._running:
            raise self._not_running()
        await self.engine.change_membership(changes, timeout_s)

    async def transfer_leadership(
        self, target: NodeId, timeout_s: float = CHANGE_TIMEOUT_S
    ) -> None:
        """Transfer the leadership from this member to ``target``; return when it leads.

        Raises:
            NotLeader: this member does not lead.
            BadTransferTarget: ``target`` is not another voting member.
            ProposalDropped: ``target`` did not become leader within ``timeout_s`` seconds.
            Unsupported: the engine cannot transfer leadership.
            Halted, Stopped: this node takes no part in its group any more.
        """
        if not self._running:
            raise self._not_running()
        await self.engine.transfer_leadership(target, timeout_s)

    def clock_ms(self) -> int:
        """Return the timestamp of a command proposed now, in milliseconds since the epoch."""
        return self._clock.now_ms()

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
                *self.group.monitor.problems.texts(),
            ),
            paused_index=self._resolver.paused_index,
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
        if self.group.is_compared and request.startswith(reports.REQUEST):
            return self.group.monitor.exchange.answer(request)
        if request == QUESTION:
            return self._resolver.answer_question()
        if self._answer is None:
            raise ReadFailed("the leader's node has no `answer` handler")
        if self._answer_waits:
            await self._applier.wait_delivered()
        return await self._answer(request)

    def removed(self, reason: str) -> None:
        """Halt because a committed change removed this member from its group."""
        if not self._halted_reason:
            self._removed = True
            self.halt(reason)
