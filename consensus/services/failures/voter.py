"""What a member tells the others about failed commands, in background tasks.

| the member | sends |
|---|---|
| has failed at its first attempt | ``FAILED``, with the effect |
| has failed, and may have applied the command before a restart | ``UNSURE`` |
| has passed the command | ``APPLIED`` |
| cannot reach the command: it waits for a state or a query | ``ABSTAINED``, through the leader |
| was asked by an operator | ``SKIPPED``; a learner requests the leader's state instead |
| was asked again after a skip | ``SKIPPED``, through the leader; see ``repeated_skips`` |
| does not have the verdict's effect | a request for the leader's state |

A task repeats its message until the verdict is known, so a lost vote only delays the verdict.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from functools import partial
from typing import Final

from consensus.engine import Engine
from consensus.errors import ConsensusError, StorageError, Unsupported
from consensus.node.parts import NodeParts
from consensus.runtime.concurrency.steps import wait_steps
from consensus.runtime.concurrency.supervisor import TaskSupervisor
from consensus.runtime.logs import get_logger
from consensus.services.failures.decisions import Decisions
from consensus.services.failures.notes import Note
from consensus.services.failures.pauses import PausedAt, Pauses, is_learner
from consensus.services.failures.repeated_skips import NOT_NEEDED
from consensus.services.failures.votes import NO_EFFECT, QUESTION, Outcome, Vote
from consensus.services.service import LeaderRequest
from consensus.types import NodeId

log = get_logger(__name__)

RETRY_S: Final = 0.1
REPEAT_S: Final = 30.0
"""The interval at which a paused member repeats its vote, for members that have started since."""

ASK_TIMEOUT_S: Final = 3.0
ASK_INTERVAL_S: Final = 0.5
STALLED_S: Final = 2.0
"""A follower that gets no command for this long asks the leader whether a vote is in progress. Like
``ASK_TIMEOUT_S``, it grows with the election timeout."""

_END_PAUSE: Final = "end the pause"
_REPEAT_SKIP: Final = "repeat the skip"


class _Question(LeaderRequest):
    """Asks the leader which command the group is voting on, and optionally to propose a vote.

    Unlike other requests, it is not JSON. The request is the prefix, followed by the encoded vote
    if there is one. The answer is a decimal number; see ``FailureService.answer``.
    """

    def decode(self, message: bytes, request: bytes = b"") -> bytes:
        return message.removeprefix(self.prefix)

    def encode(self, content: int, request: bytes = b"") -> bytes:
        return b"%d" % content

    async def ask(self, engine: Engine, content: bytes, timeout_s: float) -> bytes:
        return await engine.ask_leader(self.prefix + content, timeout_s)


REQUEST: Final = _Question(QUESTION)


class Voter:
    """Sends this member's votes. Its ``tasks`` run until the node stops, even after a halt."""

    def __init__(self, parts: NodeParts, decisions: Decisions, pauses: Pauses) -> None:
        self._applied_max = math.inf
        """Like ``Decisions.applied_max``, but known before the first command."""
        self._parts = parts
        self._engine = parts.engine
        self._decisions = decisions
        self._pauses = pauses
        self.tasks = TaskSupervisor(parts.state.task_failed)

    def pause_began(self, paused: PausedAt) -> None:
        """Cancel the tasks of the previous pause, and start to vote or to request a snapshot."""
        self.pause_ended()
        if paused.other_program is None:
            self.tasks.run_once(_END_PAUSE, partial(self._end_pause, paused))
            self.repeat_skip()
        if paused.needs_state or paused.other_program:
            self.tasks.run_once("abstain", self._abstain_while_paused)
        self.answer_earlier_ballots()

    def pause_ended(self) -> None:
        """Stop repeating the vote, or the request for a state."""
        self.tasks.cancel(_END_PAUSE)
        self.tasks.cancel(_REPEAT_SKIP)

    def repeat_skip(self) -> None:
        """Send an operator's request to the leader, if it would replace an earlier skip."""
        paused = self._pauses.current
        if paused and self._decisions.repeats_skip(paused.index):
            self.tasks.run_once(_REPEAT_SKIP, partial(self._repeat_skip, paused))

    def answer_ballot(self, index: int) -> None:
        """Tell the paused members that this member has applied the command at ``index``."""
        self.tasks.run_once(f"answer {index}", partial(self._vote_applied, index))

    def answer_earlier_ballots(self) -> None:
        """While paused, vote ``APPLIED`` on the undecided commands before the pause.

        A running member does that when it reaches the others' votes in the log. A paused member
        would never reach them, so two members could wait for each other.
        """
        if self._pauses.current:
            for index in self._decisions.ballots:
                if index < self._pauses.index and self._decisions.verdict(index) is None:
                    self.answer_ballot(index)

    def answer_during_query(self, index: int) -> None:
        """Vote about the command at ``index`` if a query keeps this member from applying."""
        self.tasks.run_once(f"during query {index}", partial(self._vote_during_query, index))

    async def vote_while_behind(self, log_index: int, expects_votes: bool) -> None:
        """Poll the leader for votes on commands that this member has not received, and join them.

        A paused leader sends no snapshot before the verdict, and the verdict needs this member's
        vote. Without polling, a member that needs a snapshot would never learn of the vote.

        Args:
            log_index: the end of the member's log at startup.
            expects_votes: False if the member asks only while it has no state at all.
        """
        engine, applier, decisions = self._engine, self._parts.applier, self._decisions
        noted_max = decisions.notes.applied_max
        applied_max = min(log_index if noted_max is None else noted_max, decisions.applied_max)
        self._applied_max = applied_max
        voted = {0}
        while expects_votes or not engine.has_state:
            before = applier.delivered_index
            stalled_s = engine.scaled_timeout_s(STALLED_S)
            await asyncio.sleep(stalled_s if engine.has_state else ASK_INTERVAL_S)
            with contextlib.suppress(ConsensusError, ValueError):
                if engine.has_state and not (expects_votes and self._may_be_behind(before)):
                    continue
                index = int(await self._ask_leader())
                if index in voted or index <= applier.delivered_index:
                    continue
                if index > applied_max or decisions.awaits_verdict(index):
                    await self._abstain(index)
                else:
                    await self._vote_through_leader(index, Outcome.UNSURE)
                voted.add(index)

    async def _end_pause(self, paused: PausedAt) -> None:
        """Vote or request a state, until the pause ends and cancels this task."""
        index, decisions = paused.index, self._decisions
        note = decisions.note(index)
        while True:
            reported = self._never_connected(index)
            try:
                # A learner cannot lead, so it could not send its state to the voters.
                takes_state = is_learner(self._engine) or decisions.repeats_skip(index)
                if decisions.wants_skip(index) and takes_state:
                    await self._engine.request_state(max(index, paused.needs_state))
                elif decisions.wants_skip(index):
                    await self._catch_up()
                    await self._vote(index, Outcome.SKIPPED, paused.effect, note.skips)
                elif paused.needs_state:
                    await self._engine.request_state(paused.needs_state)
                elif decisions.awaits_verdict(index):
                    outcome = Outcome.FAILED if note.result else Outcome.ABSTAINED
                    await self._vote(index, outcome, note.effect)
                elif paused.cause and decisions.verdict(index) is None:
                    await self._vote(index, Outcome.UNSURE)
                paused.obstacle, delay_s = "", REPEAT_S
            except ConsensusError as error:
                paused.obstacle = str(error)
                delay_s = REPEAT_S if isinstance(error, Unsupported) else RETRY_S
            # No engine reports a committed removal, so this loop polls.
            for _ in range(math.ceil(delay_s / RETRY_S)):
                await asyncio.sleep(RETRY_S)
                if not self._never_connected(index) <= reported:
                    break

    async def _repeat_skip(self, paused: PausedAt) -> None:
        """Ask until the leader has committed the vote, or has the state of the earlier skip."""
        index, decisions, engine = paused.index, self._decisions, self._engine
        while decisions.wants_skip(index) and not is_learner(engine):
            skips = decisions.note(index).skips
            vote = Vote(index, engine.node_id, Outcome.SKIPPED, paused.effect, skips=skips)
            try:
                await self._catch_up()
                if int(await self._ask_leader(vote.encode())) == NOT_NEEDED:
                    log.info("ignored a repeated skip: the leader has the state", index=index)
                    paused.obstacle = ""
                    await wait_steps(decisions.withdraw_skip_steps(index))
                    if not paused.needs_state:  # only the request has held the member
                        self._pauses.wake()
            except StorageError:
                raise
            except ConsensusError as error:
                paused.obstacle = str(error)
            await asyncio.sleep(RETRY_S)

    async def _vote_during_query(self, index: int) -> None:
        """Vote from the background while a long query keeps this member from reaching the votes."""
        applier = self._parts.applier
        decisions = self._decisions
        reported: set[NodeId] | None = None
        while True:
            await asyncio.sleep(self._engine.scaled_timeout_s(STALLED_S))
            if index not in decisions.ballots or decisions.verdict(index):
                return
            never_connected = self._never_connected(index)
            if applier.guard.is_open or never_connected == reported:
                continue
            if index <= applier.applied.index:
                self.answer_ballot(index)
            elif index > max(decisions.begun_index, self._applied_max):
                with contextlib.suppress(ConsensusError):
                    await self._abstain(index)
                    reported = never_connected

    def _never_connected(self, index: int) -> set[NodeId]:
        """Return the ballot's members that were removed before they connected to this member."""
        ballot = self._decisions.ballots.get(index)
        if ballot is None or ballot.verdict:
            return set()
        return set(filter(self._engine.was_removed_unconnected, ballot.members))

    async def _catch_up(self) -> None:
        """Wait for the committed commands. A snapshot that arrives instead ends the pause.

        After a skip the other members may need this member's state, so it must have their log.
        """
        applier = self._parts.applier
        index = await self._engine.read_index(self._engine.scaled_timeout_s(ASK_TIMEOUT_S))
        while applier.delivered_index < index:  # noqa: ASYNC110 (an event would slow each batch)
            await asyncio.sleep(RETRY_S)

    async def _vote_applied(self, index: int) -> None:
        while index in self._decisions.ballots and self._decisions.verdict(index) is None:
            with contextlib.suppress(ConsensusError):
                await self._vote(index, Outcome.APPLIED)
            await asyncio.sleep(RETRY_S)

    async def _abstain_while_paused(self) -> None:
        """While this member waits for a snapshot, abstain from the votes on later commands.

        The members that could send the snapshot may be paused at such a command, waiting for this
        member's vote.
        """
        while (paused := self._pauses.current) and (paused.needs_state or paused.other_program):
            reached_index = paused.index - 1 if paused.other_program else paused.index
            for index, ballot in self._decisions.ballots.items():
                is_later = index > max(reached_index, self._decisions.applied_max)
                if is_later and not ballot.verdict and self._engine.node_id in ballot.silent:
                    with contextlib.suppress(ConsensusError):
                        await self._abstain(index)
                    break
            await asyncio.sleep(RETRY_S)

    def _may_be_behind(self, earlier_index: int) -> bool:
        """Return whether this is a follower that has got no command after ``earlier_index``."""
        is_follower = self._engine.status().leader not in (None, self._engine.node_id)
        return self._parts.applier.delivered_index == earlier_index and is_follower

    async def _abstain(self, index: int) -> None:
        """Vote ``ABSTAINED``, after recording on disk that the command must await its verdict."""
        decisions = self._decisions
        if index not in decisions.notes.by_index:
            decisions.notes.by_index[index] = Note(voted=True)
            decisions.marked.add(index)
            await wait_steps(decisions.store_steps(decisions.notes.applied_max))
        if decisions.awaits_verdict(index):
            await self._vote_through_leader(index, Outcome.ABSTAINED)

    async def _vote_through_leader(self, index: int, outcome: Outcome) -> None:
        """Let the leader propose a vote, because a member that waits for a snapshot cannot."""
        never_connected = sorted(self._never_connected(index))
        vote = Vote(index, self._engine.node_id, outcome, never_connected=never_connected)
        await self._ask_leader(vote.encode())

    async def _ask_leader(self, vote: bytes = b"") -> bytes:
        timeout_s = self._engine.scaled_timeout_s(ASK_TIMEOUT_S)
        return await REQUEST.ask(self._engine, vote, timeout_s)

    async def _vote(
        self, index: int, outcome: Outcome, effect: str = NO_EFFECT, skips: int = 0
    ) -> None:
        members = sorted(self._engine.members_since(index))
        vote = Vote(
            index,
            self._engine.node_id,
            outcome,
            effect,
            members,
            skips,
            is_learner=is_learner(self._engine),
            never_connected=sorted(self._never_connected(index)),
        )
        if outcome is Outcome.FAILED and (result := self._decisions.note(index).result):
            vote = vote.with_result(result, self._engine.command_bytes_max)
        await self._parts.proposals.propose_vote(vote.encode())
