"""The vote as a service of the group, and as the ``FailureHandler`` of the node."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Sequence
from functools import cached_property, partial
from typing import Any

from consensus.errors import ConsensusError, StorageError
from consensus.machines.fixes import how_to_deploy_fix
from consensus.machines.outcomes.errors import UncertainFailure
from consensus.node.layer import Pause
from consensus.node.parts import NodeParts
from consensus.runtime.concurrency.steps import shortage_steps, wait_steps
from consensus.runtime.system.shortage import is_shortage
from consensus.services.failures import messages
from consensus.services.failures.decisions import Decisions
from consensus.services.failures.pauses import Pauses
from consensus.services.failures.progress import ReplayProgress, WrongReplay
from consensus.services.failures.repeated_skips import NOT_NEEDED, RepeatedSkips
from consensus.services.failures.resolver import Resolver
from consensus.services.failures.voter import REQUEST, Voter
from consensus.services.failures.votes import PREFIX, Outcome, Vote
from consensus.services.gate import Gate
from consensus.services.service import Service
from consensus.statemachine import GroupTime, Steps, failed_entry
from consensus.types import EngineStatus, Entry


class FailureService(Service):
    """Applies replayed and marked commands in parts, and asks the ``Resolver`` where to pause.

    Args:
        parts: the node.
        pause_at: the index of a command before which the member pauses, or 0.
        time: has the active release, if the group activates releases.
    """

    request = REQUEST
    expects_votes = False
    """Whether a member that receives no commands asks the leader if the group is voting."""

    def __init__(self, parts: NodeParts, pause_at: int = 0, time: GroupTime | None = None) -> None:
        self._parts = parts
        self.pause_at = pause_at
        self._decisions = decisions = Decisions(parts.engine.data_directory, pause_at)
        self._pauses = pauses = Pauses(parts.engine, decisions, self._record)
        self._voter = Voter(parts, decisions, pauses)
        self._repeated_skips = RepeatedSkips(parts, decisions, pauses)
        self.resolver = Resolver(parts, decisions, pauses, self._voter, time)
        self.problem, self.check_state = pauses.problem, pauses.check_state
        self.read_ahead = self.resolver.read_ahead
        self.restored_steps = self.resolver.restored_steps
        self.after_vote: Callable[[Entry], Steps[None]] | None = None
        """Called with each vote's log entry, which the state machine itself never receives."""
        self.gate: Gate | None = None
        self._progress: ReplayProgress | None = None
        """None until the first batch, and after ``crash``."""
        self.stopped_at = range(0)
        """The indexes that include the command that halted the member; empty if none did."""

    @cached_property
    def _at_start(self) -> EngineStatus:
        """The term and the end of the log at startup. Lazy, as a batch can precede ``start``."""
        return self._parts.engine.status()

    def crash(self) -> None:
        """Simulate a killed process by recording nothing at shutdown. The node must have halted."""
        self._progress = None

    def _record(self, indexes: range) -> None:
        if self._progress is not None:
            self._progress.record(indexes)

    def _fix(self) -> str:
        if self.gate is None:
            return how_to_deploy_fix("")
        is_automatic = self.gate.has_auto_switch
        return how_to_deploy_fix(self.gate.label, has_halted=True, is_automatic=is_automatic)

    # -- Service -------------------------------------------------------------------------------

    def open(self) -> None:
        self._decisions.load()

    def start(self) -> None:
        work = partial(self._voter.vote_while_behind, self._at_start.log_index, self.expects_votes)
        self._voter.tasks.run_once("vote while behind", work)

    async def answer(self, request: bytes) -> int:
        """Propose the request's vote, if any; return the index about which members vote, or 0.

        The answer to a repeated skip can also be ``NOT_NEEDED``.
        """
        if request:
            vote = Vote.decode(request)
            is_skip = vote.outcome is Outcome.SKIPPED  # a member proposes a first skip itself
            if is_skip and not await self._repeated_skips.is_needed(vote.index):
                return NOT_NEEDED
            await self._parts.proposals.propose_vote(vote.encode())
        return self.paused_index if self.paused_index in self._decisions.ballots else 0

    # -- FailureHandler ------------------------------------------------------------------------

    @property
    def paused_index(self) -> int:
        return self._pauses.index

    def needs_parts(self, entries: Sequence[Entry]) -> bool:
        self._decisions.begun_index = entries[-1].index
        progress = self._progress
        if progress is None or entries[0].index <= progress.last_index or self._decisions.marked:
            return True
        return self.gate is not None and self.gate.may_block(entries)

    def next_part(self, entries: Sequence[Entry]) -> Steps[range | Pause]:
        indexes = range(entries[0].index, entries[-1].index + 1)
        while (progress := self._progress) is None:
            directory = self._parts.engine.data_directory
            try:
                self._progress = ReplayProgress(directory, self._at_start.log_index, self._fix())
            except StorageError as error:
                if not is_shortage(error):
                    raise
                yield from shortage_steps()
            else:
                yield from self.resolver.open_steps(self._at_start, indexes[0] - 1)
        marked = self._decisions.marked
        part = progress.next_part(indexes, marked)
        if self.gate is not None:
            part = part[: self.gate.passable(entries[: len(part)])]
            if not part:
                return (yield from self.resolver.block_steps(indexes[0], self.gate.problem))
        if indexes[0] not in marked:
            return part
        return self.resolver.hold(indexes[0], is_vote=entries[0].command.startswith(PREFIX)) or part

    def apply_part(self, entries: Sequence[Entry]) -> Steps[list[Any]]:
        part = range(entries[0].index, entries[-1].index + 1)
        progress = self._progress
        is_replay = progress is not None and part[0] <= progress.last_index
        if progress is not None and is_replay:
            progress.begin(part)
        results: list[Any] = [None]
        try:
            if entries[0].command.startswith(PREFIX):
                yield from self.resolver.vote_steps(entries[0])
                if self.after_vote is not None:
                    yield from self.after_vote(entries[0])
            else:
                results = yield from self._parts.applier.layer.machine.apply_steps(entries)
        except WrongReplay:
            raise
        except Exception, SystemExit:
            self.stopped_at = part
            raise
        if is_replay:
            self._record(range(0))
        self._decisions.marked.difference_update(part)
        return results

    def halt_at(self, error: BaseException, indexes: range) -> None:
        indexes = self.stopped_at or indexes
        if (failed := failed_entry(error)) is not None and failed.entry.index in indexes:
            indexes = range(failed.entry.index, failed.entry.index + 1)
        self.stopped_at = indexes
        self._record(indexes)
        cause = error.error if isinstance(error, UncertainFailure) else error
        label = self.gate.label if self.gate else ""
        is_automatic = self.gate is not None and self.gate.has_auto_switch
        remedy = messages.halt_remedy(indexes, label, is_automatic=is_automatic)
        self._parts.state.halt_after(cause, messages.halted(indexes), remedy)

    async def record_stop(self) -> None:
        """Record how far this member has applied, so that it can vote on the rest after a restart.

        The log can still grow until the engine has stopped. A member with a label therefore always
        writes the note, or the next release would take such entries for acknowledged commands.
        """
        if self._progress is None or not self._decisions.is_open:
            return
        # A pause usually has a more exact limit, but removes it shortly before it ends.
        if self.paused_index and self._decisions.notes.applied_max is not None:
            return
        applied_max = max(self._decisions.applied_max, self._parts.applier.delivered_index)
        with contextlib.suppress(ConsensusError):  # the disk has failed
            has_label = self.gate is not None and self.gate.label
            if has_label or applied_max < self._parts.engine.status().log_index:
                await wait_steps(self._decisions.store_steps(int(applied_max)))

    def cancel(self) -> None:
        self._voter.tasks.cancel()
        self._decisions.files.close()

    def finish(self) -> None:
        if not (self.stopped_at or self.paused_index):
            self._record(range(0))
