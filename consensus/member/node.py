"""The public node: a ``BaseNode`` with the layer that its machine needs.

A plain machine gets a ``PlainMember``. The framework for Python objects is loaded only for other
machines, or when ``Node.group`` is used, so this module imports it inside functions.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import cached_property, partial
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

from consensus.engine import Engine
from consensus.errors import ConsensusError
from consensus.machines.wrapped import is_plain, reject_wrapped
from consensus.member.plain import PlainMember, was_in_set
from consensus.node.base import BaseNode
from consensus.node.layer import Layer
from consensus.node.lifecycle import AnswerHandler
from consensus.node.parts import NodeParts
from consensus.runtime.clock import Clock
from consensus.runtime.concurrency.steps import wait_steps
from consensus.runtime.exports import declare_types
from consensus.runtime.timeouts import CHANGE_TIMEOUT_S, PROPOSE_TIMEOUT_S
from consensus.statemachine import StateMachine, Steps

if TYPE_CHECKING:
    from consensus.machines.memory_queries import MemoryQueries
    from consensus.member.member import GroupMember
    from consensus.services.time.timers import TimerRunner

declare_types(__name__, {"consensus.member.member": ("GroupMember",)})

_IMPORTED_ON_USE: Final = (
    "consensus.codec.reading.fields",
    "consensus.codec.table.evaluation",
    "consensus.codec.table.index",
    "consensus.codec.table.lookups",
)
"""Commands import them. A member does so first: later, no file descriptor may be free."""


class Node(BaseNode):
    """The low-level asyncio interface to one member of a group.

    Example::

        async with Node(Counter(), engine) as node:
            applied = await node.propose(Counter.encode("add", amount=5))
            value = await node.query(Counter.encode("read"))

    Args:
        machine: the state machine. Only the node may call it from now on.
        engine: replicates the commands; the node starts and stops it.
        answer: the handler for other members' ``ask_leader`` requests while this node is the
            leader.
        answer_waits: if true, the node awaits ``wait_delivered`` before it calls ``answer``.
        skip_calls: the names of logged calls to skip if the ``MethodMachine`` does not define them.
            Any other unknown call halts the node. Set the same names on all members.
        checking: turn on checking mode, in which a call that breaks the rules for commands raises
            ``AssertionError``. The cost of the checks grows with the size of the state.
        compare: have the members compare their states even if the state machine is neither a
            ``MethodMachine`` nor a ``MachineSet``.
        pause_at: stop applying commands just before this index, so that you can inspect the state
            as it was before that command.
        clock: the wall clock used to timestamp commands. Simulations pass their own.

    Raises:
        TypeError: ``machine`` is a class instead of an instance.
        ConfigError: ``machine`` is a plain state machine that contains a ``MethodMachine``.
    """

    _layer: PlainMember | GroupMember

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
        reject_wrapped(machine)
        self._options: dict[str, Any] = {
            "skip_calls": skip_calls,
            "checking": checking,
            "compare": compare,
            "pause_at": pause_at,
        }

        def new_layer(parts: NodeParts) -> Layer:
            if is_plain(machine) and not compare:
                return PlainMember(parts, machine, pause_at)
            self.group = self._load_group()
            return self.group

        super().__init__(
            machine, engine, new_layer, answer=answer, answer_waits=answer_waits, clock=clock
        )

    def _load_group(self) -> GroupMember:
        from consensus.member.member import GroupMember

        for module in _IMPORTED_ON_USE:
            import_module(module)
        group = GroupMember(self._parts, self.machine, self.check_serializable, **self._options)
        group.timers.propose_expiry = partial(self.propose, leader_timeout_s=0)
        return group

    @cached_property
    def group(self) -> GroupMember:
        """The machine with the framework's services. For a plain machine, the first use loads it.

        Before the start, the group then replaces the ``PlainMember``. Afterwards it only observes:
        without ``compare``, no service of a plain machine has a state or does any work.
        """
        group, state = self._load_group(), self._state
        if state.is_running:
            group.machine.continue_at(self._applier.applied)
            asyncio.run_coroutine_threadsafe(self._observe(group), self._loop)
        elif state.is_stopped or state.halt_reason:
            group.fail(state.error())
        else:
            self._layer = self._applier.layer = group
        return group

    async def _observe(self, group: GroupMember) -> None:
        """Wake the watches of a group that applies no commands itself, until the node ends."""
        try:
            while True:
                await self._applier.wait_applied(group.machine.applied_index + 1)
                group.machine.continue_at(self._applier.applied)
        except ConsensusError as error:
            group.fail(error)

    async def start(self) -> None:
        """Start the engine and begin to apply commands.

        Raises:
            StorageError: the data directory cannot be used.
            ConfigError: an address or setting is invalid.
        """
        if isinstance(self._layer, PlainMember) and was_in_set(self.machine, self.engine):
            self._layer = self.group
        await super().start()

    @property
    def timers(self) -> TimerRunner:
        """Proposes the commands whose time has come."""
        return self.group.timers

    @property
    def queries(self) -> MemoryQueries:
        """The object that runs queries on in-memory ``MethodMachine`` instances."""
        return self.group.queries

    def begin_query(self, request: Any, ends_s: float) -> Any:
        """Start a query on the current state, and return its answer or a future for it.

        If the result is a ``MemoryAnswer``, you must call ``queries.run`` to compute it. It fails
        if it is not ready by the deadline ``ends_s``.
        """
        return self.group.begin_query(request, ends_s)

    def visible_index(self) -> int:
        """Return the highest index whose effect a query may have seen, even within a batch."""
        return max(self._applier.applied.index, self._layer.machine.visible_index())

    def date_ms(self) -> int:
        """Return the ``context.now()`` that a command would see if it were proposed now.

        The value is in milliseconds since the epoch.
        """
        return self._clock.now_ms() + self.group.time.offset_ms

    def clock_deviation_s(self) -> float:
        """Return how far this member's wall clock is ahead of the time of its group."""
        return self.group.timekeeper.deviation_ms / 1000

    async def correct_time(self, timeout_s: float = CHANGE_TIMEOUT_S) -> float:
        """Move the group's time back if it is ahead of the members' wall clocks.

        Afterwards, ``context.now()`` agrees with the wall clocks of a majority. Durations, such as
        the TTLs of locks, are not affected. The call is safe to retry.

        Returns:
            The adjustment in seconds, which is negative or 0.

        Raises:
            NotLeader, ReadFailed: the leader has not confirmed the correction.
            Unsupported: the machine is a plain ``StateMachine``.
            Halted, Stopped: this node is no longer running.
        """
        if not self._state.is_running:
            raise self._state.error()
        step_ms = await self.group.timekeeper.correct(timeout_s)
        await self.read_index(timeout_s)
        return step_ms / 1000

    async def activate_versions(self, timeout_s: float = PROPOSE_TIMEOUT_S) -> None:
        """Activate the declared version of each machine; see ``Replica.activate_versions``."""

        async def propose(command: bytes) -> Any:
            return (await self.propose(command, timeout_s)).result

        await self.read_index(timeout_s)
        await self.group.admission.activate(propose)

    def state_hash(self) -> tuple[int, bytes]:
        """Return the applied index and a hash of the state.

        All members have the same hash at the same index. Use this method only in tests, because it
        blocks the event loop while it reads the whole state.
        """
        self._applier.scheduler.finish_batch()
        return self._applier.applied.index, self._layer.adapter.state_hash()

    async def compute_state_hash(self) -> tuple[int, bytes]:
        """Return the same as ``state_hash``, without blocking the event loop for long."""
        from consensus.machines.state_hash import state_hash_steps

        def steps() -> Steps[tuple[int, bytes]]:
            index = self._applier.applied.index
            return index, (yield from state_hash_steps(self._layer.adapter))

        return await self._applier.run_between_batches(steps())

    @property
    def stopped_at(self) -> range:
        """The indexes of the commands that may have halted the node, usually one or none."""
        return self._layer.failures.stopped_at

    async def wait_paused(self) -> None:
        """Wait until the node is paused or has passed ``pause_at``; see ``wait_applied``."""
        await self._applier.wait_paused(self._layer.failures.pause_at)

    async def skip_entry(self, index: int) -> None:
        """Ask the group to skip the command at which this node is paused; see ``Replica``."""
        if not self._state.is_running:
            raise self._state.error()
        await wait_steps(self._layer.failures.resolver.skip_steps(index))
