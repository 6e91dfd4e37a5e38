"""What one member knows about failed and skipped commands: its notes, and the votes in the log."""

from __future__ import annotations

import math
from pathlib import Path
from typing import Any, Final

from consensus.errors import StorageError
from consensus.runtime.concurrency.threadpool import ThreadPool
from consensus.runtime.logs import get_logger
from consensus.services.failures.notes import FILE, Note, Notes
from consensus.services.failures.votes import Ballot, Outcome, Verdict, Vote
from consensus.statemachine import Steps
from consensus.types import EngineStatus, Entry

log = get_logger(__name__)

BALLOTS_MAX: Final = 1000


class Decisions:
    """Combines this member's notes on disk with the votes that it has read from the log.

    Args:
        pause_at: the index of a command before which the member pauses, or 0.
    """

    def __init__(self, directory: Path | None, pause_at: int) -> None:
        self._directory = directory
        self.pause_at = pause_at
        self.files = ThreadPool("notes", 1)
        self.notes = Notes()
        self.ballots: dict[int, Ballot] = {}
        self.marked: set[int] = {pause_at} if pause_at else set()
        """The entries to apply one at a time: votes, and the commands that the ``Resolver`` must
        see."""
        self.applied_max: float = math.inf
        """The highest index that this member may have acknowledged before this startup."""
        self.has_lost_entries = False
        """Whether the log was damaged at startup, so that ``applied_max`` may be too low."""
        self.begun_index = 0
        """The last index of the latest batch. It may be too late to pause before a command up to
        here."""
        self._start_term: float = math.inf
        self._skip_votes: set[int] = set()
        """The log indexes of the ``SKIPPED`` votes that were read since startup."""

    @property
    def is_open(self) -> bool:
        """Whether ``open_steps`` has begun."""
        return self._start_term < math.inf

    def load(self) -> None:
        """Read the notes, before the engine starts; raise ``StorageError`` if that fails."""
        self.notes = Notes.read(self._directory)

    def open_steps(self, at_start: EngineStatus, applied_index: int) -> Steps[None]:
        """Mark the commands after ``applied_index`` that have notes, and drop outdated notes."""
        notes, limit = self.notes, self.notes.applied_max
        self._start_term = at_start.term
        self.applied_max = at_start.log_index if limit is None else limit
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
        self.marked.update(notes.by_index)
        self.unmark_up_to(applied_index)
        # The limit stays true only while the member is held before the next command.
        is_held = limit is not None and limit >= applied_index and self.awaits_verdict(limit + 1)
        if unknown or (limit is not None and not is_held):
            yield from self.store_steps(limit if is_held else None)

    def store_steps(self, applied_max: int | None) -> Steps[None]:
        """Write the notes with a new ``Notes.applied_max``, or with None if the log was damaged."""
        self.notes.applied_max = None if self.has_lost_entries else applied_max
        if self._directory is not None:
            yield (written := self.files.submit(FILE.write, self._directory, self.notes.content()))
            if (error := written.exception()) is not None:
                raise StorageError(f"{self._directory / FILE.name} cannot be written: {error}")

    def count(self, vote: Vote, at_index: int) -> None:
        """Count the vote that is committed at ``at_index``."""
        self.ballots.setdefault(vote.index, Ballot()).add(vote, at_index)
        self.marked.update((vote.index, at_index))
        if vote.outcome is Outcome.SKIPPED:
            self._skip_votes.add(at_index)

    def forget_old_ballot(self, before_index: int) -> None:
        """Remove the oldest ballot if there are too many, and if it precedes ``before_index``."""
        if len(self.ballots) > BALLOTS_MAX and (oldest := min(self.ballots)) < before_index:
            del self.ballots[oldest]

    def unmark_up_to(self, index: int) -> None:
        """Forget the marks of commands that the member's state includes."""
        self.marked -= {each for each in self.marked if each <= index}

    def adopt_verdicts(self, index: int) -> None:
        """Note the verdicts up to ``index``, because a received snapshot reflects them."""
        notes = self.notes.by_index
        for each in self.ballots:
            if each <= index and (verdict := self.verdict(each)):
                notes.setdefault(each, Note()).verdict = verdict
        for each in [each for each in notes if each <= index and not notes[each].verdict]:
            if notes.pop(each).skips:
                log.warning("a command is not skipped: a snapshot includes it", index=each)
        self.notes.forget_before(index)

    def note(self, index: int) -> Note:
        """Return the note about a command, or an empty note that is not added to ``notes``."""
        return self.notes.by_index.get(index, Note())

    def verdict(self, index: int) -> Verdict | None:
        """Return the latest verdict. After a restart, the notes may be ahead of the log.

        The note wins over a ballot with as many skips, which matters after a skip of the vote.
        """
        sources = (self.notes.by_index.get(index), self.ballots.get(index))
        verdicts = [each.verdict for each in sources if each and each.verdict]
        return max(verdicts, key=lambda each: each.skips, default=None)

    def result_of_others(self, index: int) -> dict[str, Any]:
        """Return the result of a failed command that this member has not run."""
        result = self.ballots.get(index, Ballot()).result
        return result or {"refused": "the command failed on the other members; see their logs"}

    def skips(self, index: int) -> int:
        """Return how many times an operator has skipped a command."""
        verdict = self.verdict(index)
        return verdict.skips if verdict else 0

    def needed_index(self, index: int) -> int:
        """Return the index that a snapshot needs to end a pause at ``index``; 0 if undecided.

        That is the deciding vote, or a later vote that skips an earlier command. An older snapshot
        could still contain the effect of that skipped command.
        """
        if (verdict := self.verdict(index)) is None:
            return 0
        earlier = (note.verdict for at, note in self.notes.by_index.items() if at < index)
        return max([verdict.decided_at, *(it.decided_at for it in earlier if it and it.skips)])

    def awaits_verdict(self, index: int) -> bool:
        """Return whether the member has promised not to run a command that is undecided."""
        return self.note(index).voted and self.verdict(index) is None

    def wants_skip(self, index: int) -> bool:
        """Return whether an operator's request to skip a command is not committed yet."""
        return self.note(index).skips > self.skips(index)

    def repeats_skip(self, index: int) -> bool:
        """Return whether an operator's pending request would replace the state of an earlier skip.

        A member that has applied the skipped command is paused at the deciding vote, so its request
        names the index of that vote.
        """
        is_repeated = self.note(index).skips > 1 or index in self._skip_votes
        return is_repeated and self.wants_skip(index)

    def withdraw_skip_steps(self, index: int) -> Steps[None]:
        """Forget an operator's request, so that it cannot take effect after a later outage."""
        self.note(index).skips = 0
        if self.notes.by_index.get(index) == Note():
            del self.notes.by_index[index]
        yield from self.store_steps(self.notes.applied_max)

    def may_vote_failed(self, entry: Entry) -> bool:
        """Return whether a command is undecided, and was not acknowledged before a restart."""
        is_first_attempt = entry.index > self.applied_max or entry.term > self._start_term
        return is_first_attempt and self.verdict(entry.index) is None

    def agrees(self, index: int, effect: str) -> bool:
        """Return whether the member can continue after a command that had ``effect`` here."""
        verdict = self.verdict(index)
        if verdict is None or verdict.outcome is Outcome.APPLIED or self.wants_skip(index):
            return False
        return verdict.effect == effect
