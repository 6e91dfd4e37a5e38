"""Pauses a member at a command that it cannot apply, until the group has decided; see ``votes``.

Invariants:

1. A member votes ``FAILED`` or ``ABSTAINED`` only if it has certainly never acknowledged the
   command, and only after a note on disk keeps it from running the command before the verdict.
   The group waits for every member, even one that was removed after the command, unless that one
   never connected. So the verdict ``FAILED`` never discards an acknowledged command.
2. A member passes a command only with the effect of the verdict. Otherwise it takes the state of
   another member. So all members have the same state after the command.
3. From a failure until the member has passed the command, it answers no query. So no query sees a
   part of a command that the group does not keep.
4. The state that a failure has left is on disk before the vote (``states``), and the verdict is on
   disk before the member continues (``notes``). So a replay after a crash reaches the same state,
   even if the command would succeed now.
5. A skip replaces an earlier skip only if no voter with the chosen state answers
   (``repeated_skips``). So the commands after a skip keep their results.
6. An operator can skip the deciding vote itself, to keep a state that contradicts the verdict. Only
   members that certainly have this state continue, and their notes record what they really did with
   the command. So invariants 2 and 4 still hold.

The states of a member:

| state | begins when | ends with |
|---|---|---|
| running | | |
| unsettled | a command fails, or a command with votes is due | the stored note and state |
| held | the next command has ``pause_at``, a skip request or an earlier vote | a verdict |
| voting | the failure has no verdict | a verdict |
| needs a state | the member's effect is not that of the verdict | a snapshot, or a skip |
| blocked | the next entry belongs to another program (``deployment/switch``) | a snapshot |

In the last four the member is paused (``Pauses.current``), and its ``Voter`` votes or requests
the state. For a marked command, ``hold`` is called and then ``settle``; for a command that fails,
only ``settle``. For a vote, ``read_ahead`` is called when it is committed, and ``vote_steps`` when
the member reaches its index. The package's docstring defines the terms.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

import attrs

from consensus.errors import ConsensusError, InvalidCommand
from consensus.machines.adapter import Adapter
from consensus.machines.outcomes.errors import ErrorResult, UncertainFailure, portable
from consensus.node.layer import Pause
from consensus.node.parts import NodeParts
from consensus.problems import Problem
from consensus.runtime.behaviours import SKIPS_DISCARD_LATER_STATES
from consensus.runtime.logs import get_logger
from consensus.services.failures import messages
from consensus.services.failures.decisions import Decisions
from consensus.services.failures.notes import SKIP_WARNING, Note
from consensus.services.failures.pauses import PausedAt, Pauses
from consensus.services.failures.states import FailedStates
from consensus.services.failures.voter import Voter
from consensus.services.failures.votes import (
    FULL_EFFECT,
    NO_EFFECT,
    UNKNOWN_EFFECT,
    Outcome,
    Verdict,
    Vote,
)
from consensus.statemachine import GroupTime, Steps
from consensus.types import EngineStatus, Entry

log = get_logger(__name__)

EffectSteps = Callable[[], Steps[str]]
"""Returns the hash of a machine's state, or ``NO_EFFECT`` if the machine undoes failures."""


class Resolver:
    """Decides what this member does at a command that has failed, or that an operator skips."""

    def __init__(
        self,
        parts: NodeParts,
        decisions: Decisions,
        pauses: Pauses,
        voter: Voter,
        time: GroupTime | None = None,
    ) -> None:
        self._time = time
        self._parts = parts
        self._decisions = decisions
        self._pauses = pauses
        self._voter = voter
        self._states = FailedStates(parts.engine.data_directory, decisions.files)
        self.marked = decisions.marked
        self._restored_index = 0
        """The commands up to this index came from a snapshot, so this member did not run them."""
        self.failed_index = 0
        """The last command that failed on this member, and after which it has continued."""

    def open_steps(self, at_start: EngineStatus, applied_index: int) -> Steps[None]:
        """Prepare for the first command, which follows ``applied_index``."""
        self._restored_index = applied_index
        self._states.remove_up_to(applied_index)
        self._decisions.has_lost_entries = self._parts.engine.transfer_control.has_lost_entries()
        return self._decisions.open_steps(at_start, applied_index)

    def note_failure(self, index: int) -> None:
        """Reject queries until the verdict, because the state may hold part of this command."""
        self._pauses.unsettled.add(index)

    def is_skipped(self, index: int) -> bool:
        """Return whether an operator has skipped a command."""
        return self._decisions.skips(index) > 0

    def read_ahead(self, command: bytes, at_index: int) -> None:
        """Count a vote as soon as it is committed, and wake the member if it ends the pause."""
        vote = Vote.decode(command)
        self._decisions.count(vote, at_index)
        if vote.index == self._pauses.index and self._decisions.verdict(vote.index):
            self._pauses.wake()
        self._voter.answer_earlier_ballots()
        self._voter.answer_during_query(vote.index)

    def hold(self, index: int, *, is_vote: bool) -> Pause | None:
        """Return a pause if the marked command at ``index`` must not run before a verdict."""
        decisions = self._decisions
        is_requested = index == decisions.pause_at and not self.is_skipped(index)
        # Only ``vote_steps`` knows the effect with which a vote must be skipped.
        if is_requested or (decisions.wants_skip(index) and not is_vote):
            return self._pause(PausedAt(index, NO_EFFECT, ""))
        if decisions.awaits_verdict(index):
            return self._pause(PausedAt(index, NO_EFFECT, "an error before the restart"))
        self._resume()
        return None

    def block_steps(self, index: int, describe: Callable[[], Problem]) -> Steps[Pause]:
        """Return a pause before an entry that only another program may apply."""
        decisions = self._decisions
        # The log grows meanwhile. After a restart the member must still be able to abstain.
        yield from decisions.store_steps(int(max(decisions.applied_max, index - 1)))
        return self._pause(PausedAt(index, NO_EFFECT, "another program", other_program=describe))

    @property
    def is_blocked(self) -> bool:
        """Whether the member is paused before an entry of another program."""
        paused = self._pauses.current
        return paused is not None and paused.other_program is not None

    @property
    def applied_max(self) -> int | None:
        """The last command that a blocked member may have applied.

        It is None if votes follow that command, or if the member has lost a part of its log.
        """
        has_votes = max(self.marked, default=0) >= self._pauses.index
        return self._decisions.notes.applied_max if self.is_blocked and not has_votes else None

    @property
    def earlier_applied_max(self) -> float:
        """The last index that an earlier run may have applied. It is known from the first batch."""
        return self._decisions.applied_max

    def applied_max_at_startup(self, loaded_index: int) -> int | None:
        """Return the last command that this member may have applied before this startup.

        ``loaded_index`` is the position of the state that it has loaded. The result is None
        whenever that is uncertain: after a crash outside a pause, with later votes or a damaged
        log, and once the first batch has begun.
        """
        notes = self._decisions.notes
        has_votes = max(notes.by_index, default=0) > loaded_index
        has_lost_entries = self._parts.engine.transfer_control.has_lost_entries()
        if notes.applied_max is None or has_votes or has_lost_entries or self._decisions.is_open:
            return None
        return max(notes.applied_max, loaded_index)

    def unblock_steps(self) -> Steps[None]:
        """End a pause of ``block_steps``, because the member can continue without a snapshot."""
        if not self.is_blocked:
            return
        paused = self._pauses.current
        yield from self._decisions.store_steps(None)
        if self._pauses.current is paused:
            self._pauses.wake()
            self._resume()

    def settle(
        self,
        entry: Entry,
        failure: UncertainFailure | None,
        apply: Callable[[Sequence[Entry]], Steps[list[Any]]],
        effect_steps: EffectSteps,
        *,
        is_stored: bool,
        adapter: Adapter | None = None,
        name: str = "",
    ) -> Steps[Any]:
        """Return the result of a command that has failed just now, or is marked and has not run.

        If the member needs another state, the steps do not end before a snapshot replaces them.

        Args:
            apply: applies commands to the machine.
            is_stored: the machine's on-disk state was already past the command at startup.
            adapter: the machine, unless the command is one of the framework.
            name: the machine's name in the group.
        """
        index, decisions = entry.index, self._decisions
        note, verdict = decisions.note(index), decisions.verdict(index)
        self.note_failure(index)

        # Run a marked command if it still counts, or if nothing else gives the verdict's effect.
        effect, must_run = NO_EFFECT, _stands(verdict)
        if failure is None and is_stored and _stands(note.verdict):
            effect = FULL_EFFECT
        elif failure is None and verdict is not None and verdict.effect != NO_EFFECT:
            if self._states.remove_if_outdated(index, verdict.effect, name):
                # The command does not run instead: it might succeed, and a skip would keep that.
                effect = yield from effect_steps()
            else:
                effect, must_run = yield from self._reproduce(entry, verdict, effect_steps, adapter)
        if failure is None and must_run:
            try:
                (result,) = yield from apply([entry])
            except UncertainFailure as error:
                failure = error
            else:
                if _stands(verdict):
                    yield from self._pass(index, note)
                    return result
                effect = (yield from self._keep(index, effect_steps, adapter)) or FULL_EFFECT

        # Invariants 1 and 4: the note and the state are on disk before the pause begins the vote.
        if failure is not None:
            if decisions.may_vote_failed(entry):
                # Saving a large state takes long. After a crash meanwhile, the member must still
                # know that it has never acknowledged the command.
                yield from decisions.store_steps(index - 1)
            note.effect = effect = yield from self._keep(index, effect_steps, adapter)
            note.result = portable(failure.result)
            if decisions.may_vote_failed(entry):
                note.voted, decisions.notes.by_index[index] = True, note
                yield from decisions.store_steps(index - 1)

        # Invariant 2: without a verdict the member votes; with another effect it needs a state.
        cause = failure.cause if failure else "a skipped or failed command with another effect"
        yield from self._await_agreement(index, effect, cause)
        if adapter and self._outdates_later_states(index, effect):
            # Once ``_pass`` has stored the verdict, a replay no longer sees the skip as new.
            yield from self._states.outdate_steps(index, name)
            yield from self._await_agreement(index, effect, cause)  # the skip may be replaced now
        if not (note.result or self.is_skipped(index)):
            note.result = decisions.result_of_others(index)
        yield from self._pass(index, note)
        if failure is None:
            return ErrorResult(note.result or {"refused": "skipped: an operator has skipped it"})
        self.failed_index = index
        self._voter.tasks.run_once("snapshot", partial(self._save_state, index))
        return failure.result

    def vote_steps(self, entry: Entry) -> Steps[None]:
        """Handle a vote's own log entry. This member has already passed the command in question.

        If the command is undecided, tell the others that it was applied here. If this vote decided
        against the command and the state may contradict that, pause until the state is replaced.
        """
        decisions, index = self._decisions, Vote.decode(entry.command).index
        ballot = decisions.ballots.get(index)
        verdict = ballot.verdict if ballot else None
        if verdict is None:
            self._voter.answer_ballot(index)
        elif verdict.decided_at == entry.index and not _stands(verdict):
            if self._differs_from(verdict, index):
                yield from self._await_skip_of_vote(entry.index, index, verdict)
            else:
                # A replay may have omitted the command that the operator has asked to keep.
                # The request then chooses the state of the members that have applied it.
                while decisions.wants_skip(entry.index):
                    yield self._pause(PausedAt(entry.index, NO_EFFECT, ""))
                yield from self._pass(index, decisions.note(index))
        decisions.forget_old_ballot(index)

    def restored_steps(self, index: int) -> Steps[None]:
        """End a pause, because a snapshot up to ``index`` has replaced the state."""
        decisions = self._decisions
        self._restored_index = index
        self._pauses.unsettled.clear()
        decisions.unmark_up_to(index)
        if self._parts.applier.is_stopping and (self.is_blocked or not self._pauses.current):
            return  # the member applies nothing more, and its next run needs ``Notes.applied_max``
        if decisions.is_open and (self._pauses.current or decisions.notes.applied_max is not None):
            decisions.adopt_verdicts(index)
            self._states.remove_up_to(index)
            yield from decisions.store_steps(None)
            self._resume()

    def skip_steps(self, index: int) -> Steps[None]:
        """Ask the group to skip the command at which this member is paused.

        Raises:
            InvalidCommand: the member is not paused at ``index``, and has not skipped it.
        """
        decisions, paused = self._decisions, self._pauses.current
        skips = decisions.skips(index)
        if paused is not None and paused.other_program is not None:
            raise InvalidCommand(f"nothing was skipped: {paused.other_program().text}")
        if paused is None or paused.index != index:
            if not skips:
                stopped_at = range(paused.index, paused.index + 1) if paused else range(0)
                raise InvalidCommand(messages.not_stopped_at(index, stopped_at))
        elif not decisions.wants_skip(index) and (not skips or paused.needs_state):
            decisions.notes.request_skip(index, skips)
            is_repeated = decisions.repeats_skip(index)
            yield from decisions.store_steps(decisions.notes.applied_max)
            if is_repeated and paused.needs_state:
                self._voter.repeat_skip()  # a new pause would interrupt the state transfer
            else:
                log.warning(f"skipping a command: {SKIP_WARNING}", index=index)
                self._pauses.wake()

    def _reproduce(
        self, entry: Entry, verdict: Verdict, effect_steps: EffectSteps, adapter: Adapter | None
    ) -> Steps[tuple[str, bool]]:
        """Try to get the state that the group has decided on without running the command.

        Returns:
            the machine's effect, and whether the command must run to fail in the same way.
        """
        if adapter and (yield from self._states.load_steps(entry, verdict.effect, adapter)):
            return verdict.effect, False
        effect = yield from effect_steps()  # most commands fail before their first change
        is_missing = effect != verdict.effect or effect == UNKNOWN_EFFECT
        # A skipped command runs only where it is known to leave the verdict's effect.
        may_run = not verdict.skips or self._decisions.note(entry.index).effect == verdict.effect
        return effect, is_missing and may_run

    def _await_agreement(self, index: int, effect: str, cause: str) -> Steps[None]:
        """Pause until the group has decided on ``effect``, which the command had on this member.

        An operator's skip can replace the verdict, so call this again after any further ``yield``.
        """
        yield from self._store_limit(index, effect)
        while not self._decisions.agrees(index, effect):
            yield self._pause(PausedAt(index, effect, cause, self._decisions.needed_index(index)))

    def _await_skip_of_vote(self, vote_index: int, index: int, verdict: Verdict) -> Steps[None]:
        """Pause at a vote whose verdict on ``index`` contradicts this member's state.

        For example, this member applied command 10, and the vote at index 15 skips it. The member
        cannot undo the command, so it waits at 15 for another member's snapshot. If there is none,
        an operator can skip entry 15 as well, and the member keeps its state (invariant 6).
        """
        decisions = self._decisions
        own = decisions.note(index).verdict
        has_applied = _stands(own) and index > self._restored_index
        # Members that have applied the command have the same state. Other states may all differ.
        effect = NO_EFFECT if has_applied else f"the state of {self._parts.engine.node_id}"
        cause = f"the decision against the command at index {index}"
        yield from self._store_limit(vote_index, effect)
        while not decisions.agrees(vote_index, effect):
            yield self._pause(PausedAt(vote_index, effect, cause, vote_index, index))

        # With the verdict's number of skips, this note overrides the verdict in a replay.
        # ``_pass`` stores it together with the note about the vote.
        note = decisions.notes.by_index.setdefault(index, Note())
        own = own or Verdict(Outcome.APPLIED, NO_EFFECT, vote_index)
        latest = decisions.verdict(index) or verdict
        note.verdict = attrs.evolve(latest, outcome=own.outcome, effect=own.effect)
        yield from self._pass(vote_index, decisions.note(vote_index))

    def _store_limit(self, index: int, effect: str) -> Steps[None]:
        """Record how far the member has applied, if it is about to pause at ``index``.

        The log grows during the pause, and the members that have the needed state may pause at a
        later command. Without the limit, this member could not abstain there after a restart.

        The limit must be removed before the member continues (invariant 1). ``_pass`` does that
        for a new verdict, and ``restored_steps`` for a snapshot. A pause for a skip request can end
        with neither, so it stores no limit.
        """
        decisions = self._decisions
        may_continue = decisions.agrees(index, effect) or decisions.wants_skip(index)
        if not may_continue and decisions.notes.applied_max is None:
            yield from decisions.store_steps(int(max(decisions.applied_max, index)))

    def _outdates_later_states(self, index: int, effect: str) -> bool:
        """Return whether a skip gives a command another effect than it had before the restart.

        The states that were saved for later failures would then bring the old effect back, without
        its result, events and timers.
        """
        if self._time is None or not SKIPS_DISCARD_LATER_STATES.applies_in(self._time.release):
            return False
        own = self._decisions.note(index).verdict
        return self.is_skipped(index) and (own is None or _stands(own) or own.effect != effect)

    def _keep(self, index: int, effect_steps: EffectSteps, adapter: Adapter | None) -> Steps[str]:
        """Return a command's effect, and save the state in case the group picks it."""
        effect = yield from effect_steps()
        verdict = self._decisions.verdict(index)
        is_applied = verdict is not None and verdict.outcome is Outcome.APPLIED
        if adapter is not None and not is_applied and effect not in (NO_EFFECT, UNKNOWN_EFFECT):
            yield from self._states.save_steps(index, effect, adapter)
        return effect

    def _differs_from(self, verdict: Verdict, index: int) -> bool:
        """Return whether this member's state may contradict the verdict on an earlier command."""
        own = self._decisions.note(index).verdict
        if own is None:
            # A snapshot has no notes. It cannot include a command that has failed on all members,
            # but it can include a command that was skipped later.
            return index > self._restored_index or verdict.skips > 0
        if _stands(own):
            return not own.skips or own.skips < verdict.skips
        return own.skips < verdict.skips and own.effect != verdict.effect

    def _pass(self, index: int, note: Note) -> Steps[None]:
        """Write a new verdict to disk, and only then end the pause and allow queries again."""
        decisions = self._decisions
        if (verdict := decisions.verdict(index)) != note.verdict:
            note.verdict, decisions.notes.by_index[index] = verdict, note
            yield from decisions.store_steps(None)
        self._pauses.unsettled.discard(index)
        self._resume()

    def _pause(self, paused: PausedAt) -> Pause:
        self._pauses.begin(paused)
        self._voter.pause_began(paused)
        return paused.changed

    def _resume(self) -> None:
        self._voter.pause_ended()
        self._pauses.end()

    async def _save_state(self, index: int) -> None:
        """Save a snapshot after a failed command, so that a restart does not have to replay it.

        Then delete the saved states and old notes that only such a replay would need. Repeat until
        the snapshot covers the latest failure.
        """
        engine = self._parts.engine
        while True:
            try:
                await engine.save_snapshot()
            except ConsensusError:
                saved_index = index  # the next failure or start removes the files
            else:
                # On-disk machines restart from their checkpoint, which follows within seconds.
                stored_index = self._parts.applier.layer.machine.position().index
                saved_index = min(index, stored_index or index)
                self._decisions.notes.forget_before(saved_index)
                self._states.remove_up_to(saved_index)
            if saved_index >= self.failed_index:
                return
            await asyncio.sleep(engine.election_timeout_s)
            index = self.failed_index


def _stands(verdict: Verdict | None) -> bool:
    """Return whether a command still counts: it has no verdict yet, or the verdict ``APPLIED``."""
    return verdict is None or verdict.outcome is Outcome.APPLIED
