"""Pauses a member at a command that it cannot apply, until the group has decided; see ``votes``.

Invariants:

1. A member votes ``FAILED`` or ``ABSTAINED`` only if it has certainly never acknowledged the
   command, and only after a note on disk keeps it from running the command before the verdict.
   Silence is no vote. So the verdict ``FAILED`` never discards an acknowledged command.
2. A member passes a command only with the effect of the verdict. Otherwise it takes the state of
   another member. So all members have the same state after the command.
3. From a failure until the member has passed the command, it answers no query. So no query sees a
   part of a command that the group does not keep.
4. The state that a failure has left is on disk before the vote (``states``), and the verdict is on
   disk before the member continues (``notes``). So a replay after a crash reaches the same state,
   even if the command would succeed now.

The states of a member:

| state | begins when | ends with |
|---|---|---|
| running | | |
| unsettled | a command fails, or a command with votes is due | the stored note and state |
| held | the next command has ``pause_at``, a skip request or an earlier vote | a verdict |
| voting | the failure has no verdict | a verdict |
| needs a state | the member's effect is not that of the verdict | a snapshot, or a skip |

In the last three the member is paused: ``_wait`` is set, and ``_act`` votes or requests the state.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from concurrent.futures import Future
from functools import partial
from typing import Any, Final

import attrs

from consensus.engine import Engine
from consensus.errors import (
    ConsensusError,
    FeatureUnavailable,
    InvalidCommand,
    ReadFailed,
    StorageError,
    Unsupported,
)
from consensus.group.failures import messages
from consensus.group.failures.notes import FILE_NAME, SKIP_WARNING, Note, Notes
from consensus.group.failures.states import FailedStates
from consensus.group.failures.votes import (
    FULL_EFFECT,
    NO_EFFECT,
    UNKNOWN_EFFECT,
    Ballot,
    Outcome,
    Verdict,
    Vote,
)
from consensus.machines.adapter import Adapter
from consensus.machines.exceptions import UncertainFailure
from consensus.machines.results import ErrorResult, portable, refusal_result
from consensus.runtime.logs import get_logger
from consensus.runtime.releases import is_at_least
from consensus.runtime.steps import wait_steps
from consensus.runtime.threadpool import ThreadPool
from consensus.statemachine import Steps
from consensus.storage.durable import replace_text
from consensus.types import EngineStatus, Entry

log = get_logger(__name__)

RETRY_S: Final = 0.1
REPEAT_S: Final = 30.0
"""A paused member repeats its vote so often, for members that have started since."""

BALLOTS_MAX: Final = 1000

QUESTION: Final = b"\xffRYp"
"""Asks the leader for the index about which members are voting, or 0. A vote may follow."""
ASK_TIMEOUT_S: Final = 3.0
ASK_INTERVAL_S: Final = 0.5
STALLED_S: Final = 2.0
"""A member with a state asks after so long without a new command. Like ``ASK_TIMEOUT_S``, it grows
with the election timeout."""


class Pause(Future[None]):
    """The step of a member that waits for other members or an operator, perhaps for long."""


@attrs.define
class _Wait:
    """A pause at the command ``index``, which has had ``effect`` on this member."""

    index: int
    effect: str
    cause: str
    needs_state: int = 0
    """The index that a snapshot must include, if the member's state is not that of the group."""
    skipped_index: int = 0
    """The skipped command that is in the member's state, if ``index`` is that of the vote."""
    obstacle: str = ""
    changed: Pause = attrs.Factory(Pause)


class Resolver:
    """Decides how one member continues at commands that have failed or are skipped.

    Args:
        engine: the member's engine.
        propose: replicates a vote.
        all_can_vote: returns whether all members run a release that knows votes.
        stored_index: returns the index of the state that durable machines have on disk, or 0.
        pause_at: the index of a command before which the member pauses, or 0.
    """

    def __init__(
        self,
        engine: Engine,
        propose: Callable[[bytes], Awaitable[object]],
        all_can_vote: Callable[[], bool],
        stored_index: Callable[[], int],
        pause_at: int = 0,
    ) -> None:
        self._engine = engine
        self._propose = propose
        self._all_can_vote = all_can_vote
        self._stored_index = stored_index
        self.pause_at = pause_at
        self.delivered_index = 0
        """The index of the last command that the engine has delivered, also in a snapshot."""
        self._notes = Notes()
        self._ballots: dict[int, Ballot] = {}
        self._files = ThreadPool("notes", 1)
        self._states = FailedStates(engine.data_directory, self._files)
        self._unsettled: set[int] = set()
        """The commands of which a machine may have a part that the group does not keep."""
        self._restored_index = 0
        """This member has the commands up to this index from a snapshot, and has not run them."""
        self._failed_index = 0
        """The last command that has failed here and that the member has passed."""
        self._tasks: dict[object, asyncio.Task[None]] = {}
        self._wait: _Wait | None = None
        self._applied_max: float = math.inf
        """This member has acknowledged no later command before its start."""
        self._start_term: float = math.inf
        self.marked: set[int] = {pause_at} - {0}
        """The indexes of votes, and of the commands that must pass ``hold`` and ``settle``."""

    def load(self) -> None:
        """Read the notes, before the engine starts; raise ``StorageError`` if that fails."""
        self._notes = Notes.read(self._engine.data_directory)

    def open_steps(self, at_start: EngineStatus, applied_index: int) -> Steps[None]:
        """Prepare for the first command, which follows ``applied_index``."""
        notes, limit = self._notes, self._notes.applied_max
        self._start_term = at_start.term
        self._restored_index = applied_index
        self._states.remove_up_to(applied_index)
        self._applied_max = at_start.log_index if limit is None else limit
        unknown = [
            index
            for index, note in notes.by_index.items()
            if not (note.voted or note.verdict or applied_index < index <= at_start.log_index)
        ]
        for index in unknown:
            log.warning("a command is not skipped, because it is not in the log", index=index)
            del notes.by_index[index]
        if 0 < self.pause_at <= applied_index:
            log.warning("pause_at is ignored: the member's snapshot includes that command")
        self.marked = {each for each in (*self.marked, *notes.by_index) if each > applied_index}
        # The limit stays true only while the member is held before the next command.
        is_held = limit is not None and limit >= applied_index and self._awaits_verdict(limit + 1)
        if unknown or (limit is not None and not is_held):
            yield from self._store(limit if is_held else None)

    def start(self, at_start: EngineStatus, *, expects_votes: bool) -> None:
        """Begin the background work, after the engine has started."""
        self._spawn("behind", partial(self._vote_while_behind, at_start, expects_votes))

    def close_steps(self) -> Steps[None]:
        """Note that the rest of the log was not applied. No command may be applied afterwards."""
        applied_max = max(self._applied_max, self.delivered_index)
        if self._wait is None and applied_max < self._engine.status().log_index:
            yield from self._store(int(applied_max))

    def close(self) -> None:
        for task in self._tasks.values():
            task.cancel()
        self._files.close()

    @property
    def paused_index(self) -> int:
        """The index of the command at which the member is paused, or 0."""
        return self._wait.index if self._wait else 0

    @property
    def is_paused_on_request(self) -> bool:
        """Whether the member has the state before ``pause_at``, which may be read."""
        wait = self._wait
        return wait is not None and wait.index == self.pause_at and not wait.cause

    def note_failure(self, index: int) -> None:
        """Refuse queries from now on, because the command at ``index`` has failed."""
        self._unsettled.add(index)

    def check_state(self) -> None:
        """Raise ``ReadFailed`` if the member's state may not be one that the group has had."""
        if self._wait is not None and not self.is_paused_on_request:
            raise ReadFailed(self.problem())
        if self._unsettled:
            raise ReadFailed(messages.unsettled(min(self._unsettled)))

    def problem(self) -> str:
        """Return why the member is paused and what to do, or ""."""
        if (wait := self._wait) is None:
            return ""
        if self._wants_skip(wait.index):
            describe = messages.learner_skipping if self._is_learner() else messages.skipping
            return describe(wait.index, wait.obstacle)
        if wait.skipped_index:
            return messages.has_applied_skipped(wait.index, wait.skipped_index, wait.obstacle)
        if wait.needs_state:
            return messages.needs_state(wait.index, wait.cause, wait.obstacle)
        if self.is_paused_on_request:
            return messages.paused_on_request(wait.index)
        ballot = self._ballots.get(wait.index, Ballot())
        members = {each.id for each in self._engine.status().members}
        return messages.undecided(wait.index, wait.cause, ballot, members, wait.obstacle)

    async def answer(self, request: bytes) -> bytes:
        """Return the leader's answer to a request that begins with ``QUESTION``."""
        if vote := request.removeprefix(QUESTION):
            await self._propose(Vote.decode(vote).encode())
        return b"%d" % (self.paused_index if self.paused_index in self._ballots else 0)

    def read_ahead(self, command: bytes, at_index: int) -> None:
        """Count a committed vote."""
        vote = Vote.decode(command)
        self._ballots.setdefault(vote.index, Ballot()).add(vote, at_index)
        self.marked.update((vote.index, at_index))
        if self._wait is not None and vote.index == self._wait.index and self._verdict(vote.index):
            self._wake()
        self._answer_while_paused()

    def hold(self, index: int) -> Pause | None:
        """Return a pause if the marked command at ``index`` must not run before a verdict."""
        verdict = self._verdict(index)
        if self._wants_skip(index) or (index == self.pause_at and not (verdict and verdict.skips)):
            return self._pause(_Wait(index, NO_EFFECT, ""))
        if self._awaits_verdict(index):
            return self._pause(_Wait(index, NO_EFFECT, "an error before the restart"))
        self._resume()
        return None

    def settle(
        self,
        entry: Entry,
        failure: UncertainFailure | None,
        apply: Callable[[Sequence[Entry]], Steps[list[Any]]],
        effect_steps: Callable[[], Steps[str]],
        *,
        is_stored: bool,
        adapter: Adapter | None = None,
    ) -> Steps[Any]:
        """Return the result of a command that has failed just now, or is marked and has not run.

        If the member needs another state, the steps do not end before a snapshot replaces them.

        Args:
            apply: applies commands to the machine.
            effect_steps: returns the hash of its state, or ``NO_EFFECT`` if it undoes failures.
            is_stored: the machine has passed the command, on disk, before this start.
            adapter: the machine, unless the command is one of the framework.
        """
        index, effect = entry.index, NO_EFFECT
        note, verdict = self._notes.by_index.get(index, Note()), self._verdict(index)
        self._unsettled.add(index)
        if failure is None:
            must_run = verdict is None or verdict.outcome is Outcome.APPLIED
            if is_stored and (note.verdict is None or note.verdict.outcome is Outcome.APPLIED):
                effect = FULL_EFFECT
            elif verdict is not None and verdict.effect != NO_EFFECT:
                if adapter and (yield from self._states.load_steps(entry, verdict.effect, adapter)):
                    effect = verdict.effect
                else:
                    # Most commands fail before their first change. Others must fail the same way.
                    effect = yield from effect_steps()
                    is_missing = effect != verdict.effect or effect == UNKNOWN_EFFECT
                    must_run = is_missing and (not verdict.skips or note.effect == verdict.effect)
            if must_run:
                try:
                    (result,) = yield from apply([entry])
                except UncertainFailure as error:
                    failure = error
                else:
                    if verdict is None or verdict.outcome is Outcome.APPLIED:
                        yield from self._record(index, note)
                        return result
                    effect = (yield from self._keep(index, effect_steps, adapter)) or FULL_EFFECT
        if failure is not None:
            is_first_attempt = index > self._applied_max or entry.term > self._start_term
            if is_first_attempt and self._verdict(index) is None:
                # Saving a large state takes long. After a crash meanwhile, the member must still
                # know that it has never acknowledged the command.
                yield from self._store(index - 1)
            note.effect = effect = yield from self._keep(index, effect_steps, adapter)
            note.result = portable(failure.result)
            if is_first_attempt and self._verdict(index) is None:
                note.voted, self._notes.by_index[index] = True, note
                yield from self._store(index - 1)
        cause = failure.cause if failure else "a skipped or failed command with another effect"
        while not self._agrees(index, effect):
            verdict = self._verdict(index)
            yield self._pause(_Wait(index, effect, cause, verdict.decided_at if verdict else 0))
        yield from self._record(index, note)
        if failure is not None:
            self._failed_index = index
            self._spawn("snapshot", partial(self._save_state, index))
            return failure.result
        return ErrorResult(note.result or refusal_result("skipped: an operator has skipped it"))

    def _keep(
        self, index: int, effect_steps: Callable[[], Steps[str]], adapter: Adapter | None
    ) -> Steps[str]:
        """Return the effect of a command, and save the state that a verdict may adopt."""
        effect = yield from effect_steps()
        verdict = self._verdict(index)
        stands = verdict is not None and verdict.outcome is Outcome.APPLIED
        if adapter is not None and not stands and effect not in (NO_EFFECT, UNKNOWN_EFFECT):
            yield from self._states.save_steps(index, effect, adapter)
        return effect

    def vote_steps(self, entry: Entry) -> Steps[None]:
        """React to a vote about a command that this member has passed."""
        vote = Vote.decode(entry.command)
        note, ballot = self._notes.by_index.get(vote.index, Note()), self._ballots.get(vote.index)
        own, verdict = note.verdict, ballot.verdict if ballot else None
        if verdict is None:
            self._spawn(("answer", vote.index), partial(self._answer, vote.index))
        elif verdict.decided_at == entry.index and verdict.outcome is not Outcome.APPLIED:
            if own is not None:
                has_applied = own.outcome is Outcome.APPLIED
            else:
                # A snapshot has no notes. It cannot include a command that has failed on all
                # members, but it can include a command that was skipped later.
                has_applied = vote.index > self._restored_index or verdict.skips > 0
            if has_applied or (own and own.skips < verdict.skips and own.effect != verdict.effect):
                cause = f"the decision against the command at index {vote.index}"
                while not self._agrees(entry.index, NO_EFFECT):
                    yield self._pause(_Wait(entry.index, NO_EFFECT, cause, entry.index, vote.index))
                yield from self._record(entry.index, self._notes.by_index.get(entry.index, Note()))
            yield from self._record(vote.index, note)
        if len(self._ballots) > BALLOTS_MAX and (oldest := min(self._ballots)) < vote.index:
            del self._ballots[oldest]

    def restored_steps(self, index: int) -> Steps[None]:
        """End a pause, because a snapshot up to ``index`` has replaced the state."""
        self.delivered_index = max(self.delivered_index, index)
        self._restored_index = index
        self._unsettled.clear()
        self.marked = {each for each in self.marked if each > index}
        notes = self._notes.by_index
        if self._start_term < math.inf and (self._wait or self._notes.applied_max is not None):
            for each in self._ballots:
                if each <= index and (verdict := self._verdict(each)):
                    notes.setdefault(each, Note()).verdict = verdict
            for each in [each for each in notes if each <= index and not notes[each].verdict]:
                if notes.pop(each).skips:
                    log.warning("a command is not skipped: a snapshot includes it", index=each)
            self._notes.forget_before(index)
            self._states.remove_up_to(index)
            yield from self._store(None)
            self._resume()

    def skip_steps(self, index: int) -> Steps[None]:
        """Ask the group to skip the command at which this member is paused.

        Raises:
            InvalidCommand: the member is not paused at ``index``, and has not skipped it.
        """
        wait, verdict = self._wait, self._verdict(index)
        skips = verdict.skips if verdict else 0
        if wait is None or wait.index != index:
            if not skips:
                stopped_at = range(wait.index, wait.index + 1) if wait else range(0)
                raise InvalidCommand(messages.not_stopped_at(index, stopped_at))
        elif not self._wants_skip(index) and (not skips or wait.needs_state):
            log.warning(f"skipping a command: {SKIP_WARNING}", index=index)
            self._notes.request_skip(index, skips)
            yield from self._store(self._notes.applied_max)
            self._wake()

    def is_skipped(self, index: int) -> bool:
        """Return whether an operator has skipped a command."""
        verdict = self._verdict(index)
        return verdict is not None and verdict.skips > 0

    def _awaits_verdict(self, index: int) -> bool:
        note = self._notes.by_index.get(index)
        return note is not None and note.voted and self._verdict(index) is None

    def _verdict(self, index: int) -> Verdict | None:
        """Return the latest verdict. After a restart, the notes may be ahead of the log."""
        sources = (self._notes.by_index.get(index), self._ballots.get(index))
        verdicts = [each.verdict for each in sources if each and each.verdict]
        return max(verdicts, key=lambda each: each.skips, default=None)

    def _is_learner(self) -> bool:
        members = self._engine.status().members
        return any(each.learner for each in members if each.id == self._engine.node_id)

    def _wants_skip(self, index: int) -> bool:
        note, verdict = self._notes.by_index.get(index), self._verdict(index)
        return note is not None and note.skips > (verdict.skips if verdict else 0)

    def _agrees(self, index: int, effect: str) -> bool:
        """Return whether the member can continue after a command that had ``effect`` here."""
        verdict = self._verdict(index)
        if verdict is None or verdict.outcome is Outcome.APPLIED or self._wants_skip(index):
            return False
        return verdict.effect == effect

    def _record(self, index: int, note: Note) -> Steps[None]:
        """Store the verdict with which the member continues, before it answers any call."""
        if (verdict := self._verdict(index)) != note.verdict:
            note.verdict, self._notes.by_index[index] = verdict, note
            yield from self._store(None)
        self._unsettled.discard(index)
        self._resume()

    def _store(self, applied_max: int | None) -> Steps[None]:
        self._notes.applied_max = applied_max
        if (directory := self._engine.data_directory) is not None:
            written = self._files.submit(replace_text, directory / FILE_NAME, self._notes.text())
            yield written
            if (error := written.exception()) is not None:
                raise StorageError(f"{directory / FILE_NAME} cannot be written: {error}")

    def _pause(self, wait: _Wait) -> Pause:
        if self._wait is None or self._wait.index != wait.index:
            log.warning("this member has paused", index=wait.index, cause=wait.cause or "request")
        self._end_acting()
        self._wait = wait
        self._spawn("act", partial(self._act, wait))
        if wait.needs_state:
            self._spawn("abstain", self._abstain_while_paused)
        self._answer_while_paused()
        return wait.changed

    def _answer_while_paused(self) -> None:
        """Answer the votes about earlier commands, because ``vote_steps`` does not reach them."""
        for index in self._ballots if self._wait else ():
            if index < self.paused_index and self._verdict(index) is None:
                self._spawn(("answer", index), partial(self._answer, index))

    def _wake(self) -> None:
        if self._wait is not None and not self._wait.changed.done():
            self._wait.changed.set_result(None)

    def _resume(self) -> None:
        if self._wait is not None:
            log.info("this member continues", index=self._wait.index)
        self._end_acting()
        self._wait = None

    def _end_acting(self) -> None:
        if (task := self._tasks.pop("act", None)) is not None:
            task.cancel()

    def _spawn(self, key: object, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Begin ``work``, unless the task with this key still runs."""
        self._tasks = {name: task for name, task in self._tasks.items() if not task.done()}
        if key not in self._tasks:
            self._tasks[key] = asyncio.get_running_loop().create_task(work())

    async def _act(self, wait: _Wait) -> None:
        """Vote or request a state, until the pause ends."""
        index, note = wait.index, self._notes.by_index.get(wait.index, Note())
        while True:
            try:
                if self._wants_skip(index) and self._is_learner():
                    # A learner cannot lead, so it could not send its state to the voters.
                    await self._engine.request_state(max(index, wait.needs_state))
                elif self._wants_skip(index):
                    await self._catch_up()
                    await self._vote(index, Outcome.SKIPPED, wait.effect, note.skips)
                elif wait.needs_state:
                    await self._engine.request_state(wait.needs_state)
                elif self._awaits_verdict(index):
                    outcome = Outcome.FAILED if note.result else Outcome.ABSTAINED
                    await self._vote(index, outcome, note.effect)
                elif wait.cause and self._verdict(index) is None:
                    await self._vote(index, Outcome.UNSURE)
                wait.obstacle, delay_s = "", REPEAT_S
            except ConsensusError as error:
                wait.obstacle = str(error)
                delay_s = REPEAT_S if isinstance(error, Unsupported) else RETRY_S
            await asyncio.sleep(delay_s)

    async def _catch_up(self) -> None:
        """Wait for the committed commands. A snapshot that arrives instead ends the pause.

        After a skip the other members may need this member's state, so it must have their log.
        """
        index = await self._engine.read_index(self._ask_timeout_s())
        while self.delivered_index < index:  # noqa: ASYNC110 (an event would slow each batch)
            await asyncio.sleep(RETRY_S)

    async def _answer(self, index: int) -> None:
        """Tell the paused members that this member has applied the command."""
        while index in self._ballots and self._verdict(index) is None:
            with contextlib.suppress(ConsensusError):
                await self._vote(index, Outcome.APPLIED)
            await asyncio.sleep(RETRY_S)

    async def _abstain_while_paused(self) -> None:
        """Abstain about later commands. The members that have the state may be paused at one."""
        while (wait := self._wait) is not None and wait.needs_state:
            for index, ballot in self._ballots.items():
                is_later = index > max(wait.index, self._applied_max)
                if is_later and not ballot.verdict and self._engine.node_id in ballot.silent:
                    with contextlib.suppress(ConsensusError):
                        await self._abstain(index)
                    break
            await asyncio.sleep(RETRY_S)

    async def _vote_while_behind(self, at_start: EngineStatus, expects_votes: bool) -> None:
        """Vote where the leader is paused. It sends this member no snapshot before the verdict."""
        limit = at_start.log_index if self._notes.applied_max is None else self._notes.applied_max
        limit = int(min(limit, self._applied_max))
        engine, voted = self._engine, {0}
        while expects_votes or not engine.has_state:
            before = self.delivered_index
            stalled_s = engine.scaled_timeout_s(STALLED_S)
            await asyncio.sleep(stalled_s if engine.has_state else ASK_INTERVAL_S)
            with contextlib.suppress(ConsensusError, ValueError):
                if engine.has_state and not (expects_votes and self._may_be_behind(before)):
                    continue
                index = int(await engine.ask_leader(QUESTION, self._ask_timeout_s()))
                if index in voted or index <= self.delivered_index:
                    continue
                if index > limit or self._awaits_verdict(index):
                    await self._abstain(index)
                else:
                    await self._vote_through_leader(index, Outcome.UNSURE)
                voted.add(index)

    def _may_be_behind(self, earlier_index: int) -> bool:
        """Return whether no command has followed ``earlier_index``, and the leader can say why."""
        is_follower = self._engine.status().leader not in (None, self._engine.node_id)
        return self.delivered_index == earlier_index and is_follower and self._all_can_vote()

    async def _abstain(self, index: int) -> None:
        """Promise not to apply a command before its verdict, which this member has not reached."""
        if index not in self._notes.by_index:
            self._notes.by_index[index] = Note(voted=True)
            self.marked.add(index)
            await wait_steps(self._store(self._notes.applied_max))
        if self._awaits_verdict(index):
            await self._vote_through_leader(index, Outcome.ABSTAINED)

    async def _vote_through_leader(self, index: int, outcome: Outcome) -> None:
        """Let the leader propose a vote, because a member that waits for a snapshot cannot."""
        vote = Vote(index, self._engine.node_id, outcome)
        await self._engine.ask_leader(QUESTION + vote.encode(), self._ask_timeout_s())

    def _ask_timeout_s(self) -> float:
        return self._engine.scaled_timeout_s(ASK_TIMEOUT_S)

    async def _save_state(self, index: int) -> None:
        """Keep replays away from failed commands, and remove what only a replay needs."""
        while True:
            try:
                await self._engine.save_snapshot()
            except ConsensusError:
                saved_index = index  # the next failure or start removes the files
            else:
                # With machines on disk, a start begins at the checkpoint, which follows later.
                saved_index = min(index, self._stored_index() or index)
                self._notes.forget_before(saved_index)
                self._states.remove_up_to(saved_index)
            if saved_index >= self._failed_index:
                return
            await asyncio.sleep(self._engine.election_timeout_s)
            index = self._failed_index

    async def _vote(
        self, index: int, outcome: Outcome, effect: str = NO_EFFECT, skips: int = 0
    ) -> None:
        # An operator can also skip a command while a member that has never connected is missing.
        releases = (self._engine.peer_releases() or {}).values()
        is_forced = skips and all(is_at_least(each, "0.3.0") for each in releases)
        if not (is_forced or self._all_can_vote()):
            raise FeatureUnavailable(
                "members cannot vote while one of them has never connected, or runs a release "
                "before 0.3.0"
            )
        members = [member.id for member in self._engine.status().members]
        vote = Vote(index, self._engine.node_id, outcome, effect, members, skips)
        await self._propose(vote.encode())
