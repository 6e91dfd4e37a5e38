"""The node connects one state machine to one engine.

The path of a write, with the function of each step:

1. ``Node.propose`` checks the command.
2. ``ProposalQueue.add`` adds it to the batch of this event-loop iteration.
3. ``FlowControl.admit`` lets it wait if the member already has enough work in the log.
4. ``Engine.propose`` replicates the batch.
5. ``Node.committed`` receives it from the engine once it is committed.
6. ``Applier.apply`` applies it to the state machine.
7. ``ProposalQueue.resolve`` returns the result to the caller, on the member that proposed.

The path of a linearizable read: ``Node.query``, ``LinearizableReads.wait``, ``Engine.read_index``,
``Applier.wait_applied``, ``Layer.query``.

``NodeLifecycle`` starts, stops and halts the node, and has the methods that the engine calls.
The public ``consensus.Node`` is a ``BaseNode`` that chooses the ``Layer`` for its machine.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Collection, Sequence
from concurrent.futures import Future
from functools import partial
from time import monotonic
from types import CoroutineType
from typing import Any, Final

from consensus.errors import (
    ConsensusError,
    DataDamaged,
    FeatureUnavailable,
    NotLeader,
    ProposalDropped,
    QueueFull,
    ReadFailed,
    SwitchUnderWay,
)
from consensus.node.lifecycle import NodeLifecycle
from consensus.node.proposals import too_large
from consensus.runtime.timeouts import CHANGE_TIMEOUT_S, PROPOSE_TIMEOUT_S, READ_TIMEOUT_S
from consensus.statemachine import PendingAnswer, StateSnapshot
from consensus.types import (
    Applied,
    Committed,
    Consistency,
    EngineStatus,
    MemberChange,
    NodeId,
    NodeStatus,
    Position,
)

PROPOSALS_PENDING_MAX: Final = 20_000
"""Pending requests of one node. Further ones are refused with ``QueueFull``. A request is one
proposal, or a whole batch from a proxy."""
BATCHED_MAX: Final = 100_000
"""So many commands can be pending without counting as requests. A proxy would only keep retrying
them, and take the room of callers that do not retry."""


class BaseNode(NodeLifecycle):
    """The calls of a node: proposals, reads, snapshots and changes of the group."""

    _batched = 0
    """The pending commands that do not count as requests; see ``BATCHED_MAX``."""

    def status(self) -> NodeStatus:
        """Return the status of this node and what it knows about its group."""
        flow = self._proposals.flow
        return NodeStatus(
            engine=self.engine.status(),
            applied_index=self._applier.applied.index,
            applied_term=self._applier.applied.term,
            pending_proposals=len(self._proposals.pending) + len(self._leader_retry.waiting),
            halted=self._state.halt_reason,
            slow_cause=self._slowness.cause,
            removed=self._state.is_removed,
            problems=(
                *self._layer.problems(),
                *flow.overload.problems(),
                *self._slowness.problems(),
                *self.engine._problems(),
            ),
            paused_index=self._layer.failures.paused_index,
            versions=self._layer.versions(),
            waiting_commands=len(flow.waiting),
            window=self._proposals.window.size,
            rejected_commands=flow.overload.rejected["command"],
            rejected_queries=flow.overload.rejected["query"],
        )

    def watch_status(self) -> AsyncIterator[EngineStatus]:
        """Yield the engine's status now and after each change of term, role, leader or members."""
        return self.engine.watch_status()

    def clock_ms(self) -> int:
        """Return the timestamp of a command proposed now, in milliseconds since the epoch."""
        return self._clock.now_ms()

    @property
    def logged_halt_reason(self) -> str:
        """Why the node halted, in a form that is safe to log.

        It omits arguments and the messages of the state machine's exceptions.
        """
        return self._state.logged_halt_reason

    @property
    def has_proposals(self) -> bool:
        """Whether any caller on this member is waiting for the result of a command."""
        return bool(self._proposals.pending)

    def prepare_command(self, command: bytes) -> bytes:
        """Validate a command, and return it in the form that ``propose_batch`` expects.

        Raises:
            InvalidCommand: the machine does not accept the command.
        """
        return self._layer.machine.prepare_command(command)

    async def propose(
        self,
        command: bytes,
        timeout_s: float = PROPOSE_TIMEOUT_S,
        *,
        feature_level: int = 0,
        leader_timeout_s: float | None = None,
    ) -> Applied:
        """Replicate a command and return the result of applying it on this member.

        If the group has no leader or the leader changes, the command waits for the next leader. It
        is retried only if it was definitely not applied. If the member already has enough work in
        the log, the command waits for its turn; cancelling the call then withdraws the command.

        Args:
            command: the bytes that the state machine's ``apply`` receives, for example from
                ``MethodMachine.encode``.
            timeout_s: how long to wait for the result, in seconds.
            feature_level: propose the command only if every member has declared at least this
                feature level to its engine. Use it for commands that older releases of your
                application do not understand.
            leader_timeout_s: how much of ``timeout_s`` may be spent waiting for a leader, in
                seconds. None allows all of it.

        Raises:
            NotLeader: there was no leader in time; the command was not applied.
            ProposalDropped: the command was not applied and can be retried. Subclasses:
                ``QueueFull`` (the member is overloaded), ``FeatureUnavailable`` (a member is or may
                be below ``feature_level``).
            OutcomeUnknown: the command may have been applied, or may be applied later.
            Halted, Stopped: this node no longer accepts proposals.
            InvalidCommand: the state machine rejects the command, either on this member or in the
                release that another member runs. The command was not logged.
            CommandTooLarge: it exceeds ``Engine.command_bytes_max``; it was not logged.
            TypeError: the command is not bytes.
        """
        if not self._state.is_running:
            raise self._state.error()
        if not isinstance(command, bytes):
            raise TypeError(
                f"a command is bytes, not {type(command).__name__}: use the machine's encode()"
            )
        layer = self._layer
        checked: Any = command if layer.prepare is None else layer.prepare(command)
        if type(checked) is CoroutineType:
            checked = await checked
            if not self._state.is_running:
                raise self._state.error()
        if not layer.admits_commands:
            refused, timeout_s = await layer.admit([checked], timeout_s)
            while isinstance(refused.get(0), SwitchUnderWay) and leader_timeout_s != 0:
                if timeout_s <= 0 or not self._state.is_running:
                    break
                refused, timeout_s = await layer.admit([checked], timeout_s)
            if refused:
                raise refused[0]
        if len(checked) > self._command_bytes_max:
            raise too_large(checked, self._command_bytes_max)
        if feature_level and self.engine.status().feature_level < feature_level:
            raise FeatureUnavailable(
                f"not every member has declared feature level {feature_level}: upgrade all members"
            )
        if len(self._proposals.pending) + len(self._leader_retry.waiting) >= PROPOSALS_PENDING_MAX:
            self._check_room(checked, 0)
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

    def _check_room(self, command: bytes, accepted: int) -> None:
        """Raise ``QueueFull`` if ``PROPOSALS_PENDING_MAX`` requests already await their results.

        The count includes ``accepted``: the commands that the caller submits together with
        ``command``, and that have passed this check but are not queued yet. Commands that never
        wait for the window, such as lock renewals, get twice the limit, so that overload does not
        cost a lock.
        """
        pending = len(self._proposals.pending) + len(self._leader_retry.waiting) + accepted
        pending -= self._batched
        if pending < PROPOSALS_PENDING_MAX:
            return
        if pending >= 2 * PROPOSALS_PENDING_MAX or not self._layer.kinds.never_waits(command):
            self._proposals.flow.overload.note_rejection()
            raise QueueFull(f"{PROPOSALS_PENDING_MAX} proposals are pending on this node")

    async def propose_batch(
        self,
        commands: Sequence[bytes],
        timeout_s: float = PROPOSE_TIMEOUT_S,
        *,
        _spare_s: float = 0.0,
        _is_one_request: bool = False,
    ) -> list[Applied | ConsensusError]:
        """Propose several commands without retries, and return a result or an error for each.

        The errors are those that ``propose`` would raise. This method is faster than running a task
        for each command, but it does not wait for a leader, and you must first pass each command
        through ``prepare_command``.
        """
        if not self._state.is_running:
            return [self._state.error() for _ in commands]
        refused: dict[int, ConsensusError] = {}
        if not self._layer.admits_commands:
            refused, timeout_s = await self._layer.admit(commands, timeout_s)
        proposals = self._proposals
        room = PROPOSALS_PENDING_MAX - len(proposals.pending) - len(self._leader_retry.waiting)
        limit = self._command_bytes_max
        batched = 0
        if _is_one_request and len(commands) > 1:
            batched = min(len(commands) - 1, BATCHED_MAX - self._batched)
        room += self._batched + batched
        if not refused and 0 < len(commands) <= room and max(map(len, commands)) <= limit:
            if batched:
                self._batched += batched
            try:
                return await proposals.propose_for_callers(
                    commands, timeout_s, self._loop, _spare_s
                )
            finally:
                if batched:
                    self._batched -= batched
        accepted: list[bytes] = []
        for place, command in enumerate(commands):
            if place in refused:
                continue
            if len(command) > limit:
                refused[place] = too_large(command, limit)
                continue
            try:
                self._check_room(command, len(accepted))
                accepted.append(command)
            except QueueFull as error:
                refused[place] = error.with_traceback(None)
        outcomes = await proposals.propose_for_callers(accepted, timeout_s, self._loop, _spare_s)
        for place in sorted(refused):
            outcomes.insert(place, refused[place])
        return outcomes

    def would_wait(self, commands: int = 1) -> bool:
        """Return whether some of that many new commands would probably wait for the window.

        A server can use this to watch for a client's disconnection only if its command will wait.
        """
        return self._proposals.would_wait(commands)

    def withdraw(self, commands: Collection[bytes]) -> None:
        """Remove some commands of a running ``propose_batch``, if they still wait for the window.

        Their outcome is then ``ProposalDropped``. Until you have that outcome, assume that they may
        be applied. To withdraw a ``propose`` or a whole batch, cancel the call instead.

        Args:
            commands: the same objects that you passed to ``propose_batch``, not equal copies. An
                object that you passed several times, such as a constant, is removed everywhere.
                Each call searches the whole queue, so pass many commands together.
        """
        if isinstance(commands, bytes):
            raise TypeError("withdraw takes a list of commands, not one command")
        self._proposals.withdraw(commands)

    async def query(
        self,
        request: Any,
        consistency: Consistency = Consistency.LINEARIZABLE,
        timeout_s: float = READ_TIMEOUT_S,
        *,
        group_timeout_s: float | None = None,
    ) -> Any:
        """Run a read-only request on this member's state machine, and return the answer.

        Args:
            request: the value that the state machine's ``query`` receives, for example from
                ``MethodMachine.encode``.
            consistency: whether the answer must reflect every write that was acknowledged before
                the query.
            timeout_s: how long the query may take, in seconds.
            group_timeout_s: how much of ``timeout_s`` a linearizable query may spend waiting for
                the group and for earlier commands, in seconds. None allows all of it.

        Raises:
            ReadFailed: the group did not confirm the read in time, or the query did not finish in
                time.
            Halted, Stopped: this node no longer answers queries.
        """
        if type(consistency) is not Consistency:
            consistency = Consistency(consistency)
        ends_s = monotonic() + timeout_s
        if consistency is Consistency.LINEARIZABLE:
            self._layer.check_can_catch_up()
            await self.read_index(timeout_s if group_timeout_s is None else group_timeout_s)
        else:
            self.check_serializable()
        answer = self._layer.query(request, ends_s)
        is_pending = isinstance(answer, PendingAnswer)
        if is_pending and answer.has_timeout:
            return await answer
        if is_pending or type(answer) is Future:
            return await self.wait_for_answer(answer, max(round(ends_s - monotonic(), 2), 0.01))
        return answer

    def check_serializable(self) -> None:
        """If this member cannot answer serializable queries now, raise the error they would get."""
        self.check_inspectable()
        self._layer.check_trusted(linearizable=False)

    def check_inspectable(self) -> None:
        """Like ``check_serializable``, for an operator, who may see a state that differs."""
        if not self._state.is_running:
            raise self._state.error()
        self.check_state()

    async def wait_for_answer(self, future: Future[Any] | PendingAnswer, timeout_s: float) -> Any:
        """Return the answer to a query for which the machine has returned a future."""
        answer = asyncio.wrap_future(future)
        deadline = self._deadlines.add(timeout_s, answer.cancel)
        try:
            return await answer
        except DataDamaged as error:
            self.rebuild(str(error))
            raise self._state.error() from error
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if deadline.pending or (task is not None and task.cancelling()):
                raise
            raise ReadFailed(f"the query did not end within {timeout_s:g} s") from None
        finally:
            deadline.cancel()

    async def read_index(self, timeout_s: float = READ_TIMEOUT_S) -> int:
        """Wait until this member has applied every write acknowledged before the call.

        Returns:
            the index that the machine has applied.

        Raises:
            ReadFailed: the read was not confirmed, or the writes were not applied, within
                ``timeout_s`` seconds. Or this member's state differs from that of other members.
            Halted, Stopped: this node no longer answers queries.
        """
        try:
            index = await self.wait_caught_up(timeout_s)
        except ReadFailed:  # the last attempt of a call has little time, which would hide the cause
            self._layer.check_trusted(linearizable=True)
            raise
        self._layer.check_trusted(linearizable=True)
        return index

    async def wait_caught_up(self, timeout_s: float = READ_TIMEOUT_S) -> int:
        """Like ``read_index``, for operations that must also work while the states differ."""
        if not self._state.is_running:
            raise self._state.error()
        await self._reads.wait(timeout_s)
        if not self._layer.admits_reads:
            await self._layer.admit_read(timeout_s)
        if (
            not self._state.is_running
        ):  # a later command may have failed since the index was applied
            raise self._state.error()
        self._layer.check_state()
        return self._applier.applied.index

    async def wait_applied(self, index: int) -> None:
        """Wait until this member has applied ``index``.

        Raises:
            Halted, Stopped: this node no longer applies commands.
        """
        await self._applier.wait_applied(index)

    async def wait_delivered(self) -> None:
        """Wait until this member has applied all commands that are known to be committed."""
        await self._applier.wait_delivered()

    def unapplied(self) -> Sequence[Committed]:
        """Return the committed commands that ``wait_delivered`` would wait for."""
        return self._applier.unapplied()

    async def take_snapshot(self) -> tuple[Position, StateSnapshot]:
        """Return a frozen snapshot and its position. You must release the snapshot afterwards.

        Raises:
            SnapshotFailed: the state cannot be stored, or is being replaced.
            ReadFailed: see ``check_state``.
        """
        self.check_state()
        return await self._applier.run_between_batches(self._snapshots.frozen_steps())

    def check_state(self) -> None:
        """Raise ``ReadFailed`` if this member's state must not be read.

        For example, the member may not have received the group's state yet, or may be paused at a
        command that failed partway.
        """
        if not self.engine.has_state:
            raise ReadFailed("this member has not received the state of its group yet")
        self._layer.check_state()

    async def ask_leader(self, request: bytes, timeout_s: float = READ_TIMEOUT_S) -> bytes:
        """Send ``request`` to the leader's ``answer`` handler, and return its response.

        If the leader changes or the connection is interrupted, the request is sent again. It may
        therefore be handled more than once, and you get only the last response.

        Raises:
            NotLeader: there was no leader in time.
            ReadFailed: no answer within ``timeout_s`` seconds.
            Halted, Stopped: this node is no longer running.
        """
        if not self._state.is_running:
            raise self._state.error()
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
        """Apply one or more membership changes atomically.

        You can call this method on any member. It returns once the change is committed and this
        member has applied it.

        Example::

            await node.change_membership([AddMember("d", "10.0.0.4:2380", learner=True)])

        Args:
            changes: the changes, which are applied in order.
            timeout_s: how long the change may take, in seconds.

        Raises:
            ChangeRefused: the change is not possible now; its subclasses name the reason.
            ChangeUnderWay, NotLeader: nothing was changed; retry.
            OutcomeUnknown: the change may have been made, or may be made later.
            Unsupported: the engine cannot change its members.
            Halted, Stopped: this node is no longer running. ``Removed`` if the change removed this
                member.
        """
        if not self._state.is_running:
            raise self._state.error()
        await self.engine.change_membership(changes, timeout_s)

    async def transfer_leadership(
        self, target: NodeId, timeout_s: float = CHANGE_TIMEOUT_S
    ) -> None:
        """Transfer leadership to ``target``, and return once it is the leader.

        Raises:
            NotLeader: this member is not the leader.
            BadTransferTarget: ``target`` is not another voting member.
            ProposalDropped: ``target`` did not become leader within ``timeout_s`` seconds.
            Unsupported: the engine cannot transfer leadership.
            Halted, Stopped: this node is no longer running.
        """
        if not self._state.is_running:
            raise self._state.error()
        await self.engine.transfer_leadership(target, timeout_s)
