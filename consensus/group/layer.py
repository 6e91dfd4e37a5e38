"""A ``GroupMember`` with its clock, its queries and the vote, as the ``Layer`` of a node."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any

from consensus.errors import ConsensusError, NotLeader, ReadFailed
from consensus.group.checks import reports
from consensus.group.discarded import MACHINES_DIRECTORY, set_aside
from consensus.group.failures.service import FailureService
from consensus.group.member import GroupMember
from consensus.group.time import timekeeper
from consensus.group.time.timers import TimerRunner
from consensus.machines.large import LARGE_BYTES
from consensus.machines.memory_queries import MemoryAnswer, MemoryQueries, can_leave_loop
from consensus.node.layer import NO_HANDLER, Layer
from consensus.node.parts import NodeParts
from consensus.node.proposals import too_large
from consensus.runtime.timeouts import PROPOSE_TIMEOUT_S, READ_TIMEOUT_S
from consensus.statemachine import NodeContext, StateMachine


class GroupLayer(GroupMember, Layer):
    """See ``Layer``. ``check_state`` raises an error if no query may see the current state."""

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
        engine, clock, proposals = parts.engine, parts.clock, parts.proposals
        self._parts = parts
        self.failures = FailureService(parts, pause_at)
        context = NodeContext(
            skipped_calls=frozenset(skip_calls),
            clock_ms=clock.now_ms,
            command_bytes_max=engine.command_bytes_max,
        )
        super().__init__(
            machine, engine, context, self.failures.resolver, checking=checking, compare=compare
        )
        proposals.header = self.activation.header
        self.timekeeper = timekeeper.Timekeeper(engine, clock, proposals, parts.applier, self)
        self.timers = TimerRunner(self, clock, proposals)
        self.queries = MemoryQueries(parts.applier.guard, check_state)
        self.admit = self.admission.admit
        self.activate_versions = self.admission.activate

    @property
    def admits_commands(self) -> bool:
        return self.admission.admits_all

    @property
    def admits_reads(self) -> bool:
        return not (self.timekeeper.is_starting or self.admission.needs_setup)

    @property
    def offset_ms(self) -> int:
        return self.machine.time.offset_ms

    @property
    def deviation_ms(self) -> int:
        return self.timekeeper.deviation_ms

    def open(self) -> None:
        super().open()
        self.failures.open()
        if self.is_compared:
            self.timekeeper.open()
        if self.deduplicates or self.adapter.own.prepare_command:
            self.prepare = self._prepare

    def _prepare(self, command: bytes) -> bytes | Coroutine[Any, Any, bytes]:
        if len(command) > LARGE_BYTES or self.large_checks.waiting:
            return self.large_checks.run(len(command), self.machine.prepare_command, command)
        return self.machine.prepare_command(command)

    def start(self) -> None:  # type: ignore[override]
        parts = self._parts
        super().start(
            parts.applier.run_between_batches,
            parts.state.task_failed,
            self._propose_setup,
            lambda: parts.reads.wait(parts.engine.scaled_timeout_s(READ_TIMEOUT_S)),
        )
        if parts.state.is_running:
            if self.is_compared:
                self.timekeeper.start(parts.state.task_failed, self.timers.run)
            self.failures.expects_votes = self.is_compared
            self.failures.start()

    async def _propose_setup(self, command: bytes) -> None:
        """Propose a command for which other calls wait."""
        if len(command) > (bytes_max := self._engine.command_bytes_max):
            raise ValueError(f"a migration is too large: {too_large(command, bytes_max)}")
        timeout_s = self._engine.scaled_timeout_s(PROPOSE_TIMEOUT_S)
        await self._parts.proposals.propose_all([command], timeout_s, asyncio.get_running_loop())

    def fail(self, error: ConsensusError) -> None:
        self.timekeeper.close()
        super().fail(error)
        self.queries.fail(error)

    async def stop(self, finish_commands: Callable[[], Awaitable[None]]) -> None:
        self.timekeeper.close()
        await self.timekeeper.wait_closed()
        await super().stop(finish_commands)

    def damage(self, after_index: int) -> str:
        lost_index, reason = self.machine.lost_state
        return reason if lost_index > after_index else ""

    def discard(self) -> None:
        if not self.deduplicates and (directory := self._engine.data_directory) is not None:
            set_aside(self.adapter, directory / MACHINES_DIRECTORY / self.adapter.default_name)
        self.machine.discard()

    async def admit_read(self, timeout_s: float) -> None:
        if self.timekeeper.is_starting:
            # The first reads see the group's time, and the identity of a restored group.
            await self.timekeeper.wait_started(timeout_s)
            if not self._parts.state.is_running:
                raise self._parts.state.error()
            await self._parts.reads.wait(timeout_s)
        if self.admission.needs_setup:
            await self.admission.wait_for_setup(timeout_s, ReadFailed)

    def begin_query(self, request: Any, ends_s: float) -> Any:
        """See ``Node.begin_query``."""
        if not self.deduplicates:
            return self.machine.query(request)
        adapter, request = self.machine.route_query(request)
        if can_leave_loop(adapter):
            return self.queries.add(adapter, request, ends_s)
        return adapter.query(request)

    def query(self, request: Any, ends_s: float) -> Any:
        answer = self.begin_query(request, ends_s)
        if type(answer) is MemoryAnswer:
            self.queries.run_soon()
        return answer

    async def answer(self, request: bytes) -> bytes | None:
        if request.startswith(timekeeper.REQUEST):
            if not self.is_compared:
                raise ReadFailed(NO_HANDLER)
            return await self.timekeeper.answer(request)
        if self.is_compared and request.startswith(reports.REQUEST):
            return self.monitor.exchange.answer(request)
        if request.startswith((kind := self.failures.request).prefix):
            return kind.encode(await self.failures.answer(kind.decode(request)))
        return None

    async def correct_time(self, timeout_s: float) -> int:
        """Return the step of ``Node.correct_time`` in milliseconds."""
        correct, ends_s = self.timekeeper.correct, asyncio.get_running_loop().time() + timeout_s
        try:
            return await correct(timeout_s)
        except (NotLeader, ReadFailed) as error:
            return await self._parts.leader_retry.run(correct, error, ends_s, ends_s)

    def can_lead(self) -> bool:
        return self.queries.long_query() is None

    def problems(self) -> list[str]:
        stuck = filter(None, [self.queries.problem()])
        return [*self.failures.problems(), *super().problems(), *stuck]
