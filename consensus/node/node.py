"""The node connects one state machine to one engine.

The path of a write, with the function of each step:

1. ``Node.propose`` checks the command.
2. ``ProposalQueue.add`` adds it to the batch of this event-loop iteration.
3. ``Engine.propose`` replicates the batch.
4. ``Node.committed`` receives it from the engine once it is committed.
5. ``Applier.apply`` applies it to the state machine.
6. ``ProposalQueue.resolve`` returns the result to the caller, on the member that proposed.

The path of a linearizable read: ``Node.query``, ``LinearizableReads.wait``, ``Engine.read_index``,
``Applier.wait_applied``, ``Node.begin_query``, and ``MemoryQueries`` or ``StateMachine.query``.

``NodeLifecycle`` starts, stops and halts the node, and has the methods that the engine calls.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from concurrent.futures import Future
from functools import cached_property, partial
from time import monotonic
from typing import Any, Final

import attrs

from consensus.errors import (
    ConsensusError,
    DataDamaged,
    FeatureUnavailable,
    NotLeader,
    ProposalDropped,
    QueueFull,
    ReadFailed,
    Stopped,
    Unsupported,
)
from consensus.machines.large import LARGE_BYTES
from consensus.machines.memory_queries import MemoryAnswer, MemoryQueries, can_leave_loop
from consensus.machines.query_threads import PendingAnswer
from consensus.node.lifecycle import PROPOSE_TIMEOUT_S as PROPOSE_TIMEOUT_S
from consensus.node.lifecycle import READ_TIMEOUT_S as READ_TIMEOUT_S
from consensus.node.lifecycle import STOP_WAIT_S, NodeLifecycle
from consensus.node.lifecycle import AnswerHandler as AnswerHandler
from consensus.runtime.steps import wait_step
from consensus.statemachine import StateSnapshot
from consensus.types import (
    Applied,
    Committed,
    Consistency,
    MemberChange,
    NodeId,
    NodeStatus,
    Position,
)

PROPOSALS_PENDING_MAX: Final = 20_000
"""Pending proposals of one node. Further ones are refused with ``QueueFull``."""

CHANGE_TIMEOUT_S: Final = 7.0


def _queue_full() -> QueueFull:
    return QueueFull(f"{PROPOSALS_PENDING_MAX} proposals are pending on this node")


class Node(NodeLifecycle):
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

    @cached_property
    def queries(self) -> MemoryQueries:
        """The queries of the method machines in memory."""
        return MemoryQueries(self._applier.guard, self.check_serializable)

    def status(self) -> NodeStatus:
        """Return the status of this node and what it knows about its group."""
        status, problem = super().status(), self.queries.problem()
        return attrs.evolve(status, problems=(*status.problems, problem)) if problem else status

    def can_lead(self, index: int) -> bool:
        """Return whether the machine has applied ``index``, and nothing keeps it from going on."""
        applied, resolver = self._applier.applied.index, self._resolver
        pauses = resolver.paused_index or resolver.pause_at > applied
        return self._running and applied >= index and not pauses and not self.queries.long_query()

    async def stop(self) -> None:
        """Stop the engine, fail all pending calls and close the machine. Safe to call twice.

        The state is saved first, so that the next start, perhaps of a new release, applies no
        command again. That of a plain ``StateMachine`` is saved only with ``compare=True``. No
        state is saved if a running query does not end soon.
        """
        try:
            if self._running and (reading := self._applier.guard.reading()):
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(wait_step(reading), STOP_WAIT_S)
                if not reading.done():
                    self.group.fail(Stopped("the node was stopped"))
        finally:
            await super().stop()

    def _fail_reads(self, error: ConsensusError) -> None:
        super()._fail_reads(error)
        self.queries.fail(error)

    @property
    def has_proposals(self) -> bool:
        """Whether callers on this member wait for the results of commands."""
        return bool(self._proposals.pending)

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
        if self._prepare_command is None:
            checked = command
        elif len(command) > LARGE_BYTES or self.group.large_checks.waiting:
            checks = self.group.large_checks
            checked = await checks.run(len(command), self._prepare_command, command)
            if not self._running:
                raise self._not_running()
        else:
            checked = self._prepare_command(command)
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

    async def query(
        self,
        request: Any,
        consistency: Consistency = Consistency.LINEARIZABLE,
        timeout_s: float = READ_TIMEOUT_S,
        *,
        group_timeout_s: float | None = None,
    ) -> Any:
        """Return the answer of this member's machine to a read-only request.

        Args:
            request: what the machine's ``query`` receives, as from ``MethodMachine.encode``.
            consistency: whether the answer must include every write acknowledged before.
            timeout_s: how long the query may take, in seconds.
            group_timeout_s: how many seconds of ``timeout_s`` a linearizable query may wait for
                the group and for earlier commands; None for all of them.

        Raises:
            ReadFailed: the query was not confirmed, or has not ended, in time.
            Halted, Stopped: this node answers no queries any more.
        """
        if type(consistency) is not Consistency:
            consistency = Consistency(consistency)
        ends_s = monotonic() + timeout_s
        if consistency is Consistency.LINEARIZABLE:
            await self.read_index(timeout_s if group_timeout_s is None else group_timeout_s)
        else:
            self.check_serializable()
        answer = self.begin_query(request, ends_s)
        if type(answer) is MemoryAnswer:
            self.queries.run_soon()
            return await answer
        if type(answer) is Future or type(answer) is PendingAnswer:
            return await self.wait_for_answer(answer, max(round(ends_s - monotonic(), 2), 0.01))
        return answer

    def begin_query(self, request: Any, ends_s: float) -> Any:
        """Return the answer to a query from the current state, or a future.

        A ``MemoryAnswer`` needs a call of ``queries.run``, and fails at the time ``ends_s``.
        """
        machine = self.group.machine
        if not self.group.deduplicates:
            return machine.query(request)
        adapter, request = machine.route_query(request)
        if can_leave_loop(adapter):
            return self.queries.add(adapter, request, ends_s)
        return adapter.query(request)

    def check_serializable(self) -> None:
        """Raise the error of a serializable query if this member answers none now."""
        if not self._running:
            raise self._not_running()
        self.check_state()

    async def wait_for_answer(self, future: Future[Any] | PendingAnswer, timeout_s: float) -> Any:
        """Return the answer to a query for which the machine has returned a future."""
        answer = asyncio.wrap_future(future)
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
        if self._timekeeper.is_starting:
            await self._wait_for_time(timeout_s)
        if self._admission.needs_setup:
            await self._admission.wait_for_setup(timeout_s, ReadFailed)
        if not self._running:  # a later command may have failed since the index was applied
            raise self._not_running()
        self._resolver.check_state()
        return self._applier.applied.index

    async def _wait_for_time(self, timeout_s: float) -> None:
        """Let the first reads see the group's time, and the identity of a restored group."""
        await self._timekeeper.wait_started(timeout_s)
        if not self._running:
            raise self._not_running()
        await self._reads.wait(timeout_s)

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
        self._resolver.check_state()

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

    async def correct_time(self, timeout_s: float = CHANGE_TIMEOUT_S) -> float:
        """Set ``context.now()`` back to the wall clocks of a majority, if it is ahead of them.

        Durations, such as those of locks, are not affected. It is safe to repeat the call.

        Returns:
            the step in seconds, which is negative or 0.

        Raises:
            NotLeader, ReadFailed: the leader has not confirmed the correction.
            Unsupported: the machine is a plain ``StateMachine``, or the leader is too old.
            Halted, Stopped: this node takes no part in its group any more.
        """
        if not self._running:
            raise self._not_running()
        if not self.group.deduplicates:
            raise Unsupported("a plain StateMachine has only Entry.clock_ms, which never goes back")
        ends_s = self._loop.time() + timeout_s
        try:
            step_ms = await self._timekeeper.correct(timeout_s)
        except (NotLeader, ReadFailed) as error:
            step_ms = await self._leader_retry.run(self._timekeeper.correct, error, ends_s, ends_s)
        await self.read_index(timeout_s)
        return step_ms / 1000

    async def activate_versions(self, timeout_s: float = PROPOSE_TIMEOUT_S) -> None:
        """Activate the declared version of each machine; see ``Replica.activate_versions``."""

        async def propose(command: bytes) -> Any:
            return (await self.propose(command, timeout_s)).result

        await self.read_index(timeout_s)
        await self._admission.activate(propose)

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
