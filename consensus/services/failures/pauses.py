"""The command at which a member is paused, and the queries that it rejects meanwhile."""

from __future__ import annotations

from collections.abc import Callable

import attrs

from consensus.engine import Engine
from consensus.errors import ReadFailed
from consensus.node.layer import Pause
from consensus.problems import Problem
from consensus.runtime.logs import get_logger
from consensus.services.failures import messages
from consensus.services.failures.decisions import Decisions
from consensus.services.failures.votes import Ballot

log = get_logger(__name__)


@attrs.define
class PausedAt:
    """A pause at the command ``index``.

    Args:
        effect: what the command has left on this member.
        cause: the error, for messages; "" if the member has paused on an operator's request.
        needs_state: the index that a snapshot must include, if the member's state is not that of
            the group.
        skipped_index: the skipped command that is in the member's state, if ``index`` is that of
            the vote.
        obstacle: why the member's last attempt to vote or to take a state has failed.
        other_program: describes the pause if it is before an entry of another program.
        changed: done when the member must look at the verdict again.
    """

    index: int
    effect: str
    cause: str
    needs_state: int = 0
    skipped_index: int = 0
    obstacle: str = ""
    other_program: Callable[[], Problem] | None = None
    changed: Pause = attrs.Factory(Pause)


class Pauses:
    """The pauses of one member; it has at most one at a time.

    Args:
        record: receives the paused command as a range, and an empty range when the pause ends.
    """

    def __init__(
        self, engine: Engine, decisions: Decisions, record: Callable[[range], None]
    ) -> None:
        self._engine = engine
        self._decisions = decisions
        self._record = record
        self.current: PausedAt | None = None
        self.unsettled: set[int] = set()
        """The failed commands whose changes may be in the state, although the group may discard
        them."""

    @property
    def index(self) -> int:
        """The index of the command at which the member is paused, or 0."""
        return self.current.index if self.current else 0

    def begin(self, paused: PausedAt) -> None:
        """Pause, or change the reason of the pause."""
        if self.index != paused.index:
            cause = paused.cause or "request"
            log.warning("this member has paused", index=paused.index, cause=cause)
        self.current = paused
        if paused.other_program is None:  # otherwise the command must not be offered for a skip
            self._record(range(paused.index, paused.index + 1))

    def wake(self) -> None:
        """Let the paused member look at the verdict again."""
        if self.current is not None and not self.current.changed.done():
            self.current.changed.set_result(None)

    def end(self) -> None:
        """End the pause, if there is one."""
        if self.current is not None:
            log.info("this member continues", index=self.current.index)
            self._record(range(0))
        self.current = None

    def check_state(self) -> None:
        """Raise ``ReadFailed`` if a query could see changes that the group may discard."""
        if self.current is not None and not self._is_on_request(self.current):
            raise ReadFailed(self._describe(self.current).text)
        if self.unsettled:
            raise ReadFailed(messages.unsettled(min(self.unsettled)))

    def problem(self) -> Problem | None:
        """Return why the member is paused, and what to do."""
        return self._describe(self.current) if self.current else None

    def _is_on_request(self, paused: PausedAt) -> bool:
        """Return whether only ``pause_at`` has caused the pause, so that queries are safe."""
        return paused.index == self._decisions.pause_at and not paused.cause

    def _describe(self, paused: PausedAt) -> Problem:
        if paused.other_program is not None:
            return paused.other_program()
        index, obstacle = paused.index, paused.obstacle
        if self._decisions.wants_skip(index):
            describe = messages.learner_skipping if is_learner(self._engine) else messages.skipping
            return describe(index, obstacle)
        if paused.skipped_index:
            return messages.has_applied_skipped(index, paused.skipped_index, obstacle)
        if paused.needs_state:
            return messages.needs_state(index, paused.cause, obstacle)
        if self._is_on_request(paused):
            return messages.paused_on_request(index)
        ballot = self._decisions.ballots.get(index, Ballot())
        members = {each.id for each in self._engine.status().members}
        return messages.undecided(index, paused.cause, ballot, members, obstacle)


def is_learner(engine: Engine) -> bool:
    """Return whether the engine's member has no vote in elections."""
    return any(each.learner for each in engine.status().members if each.id == engine.node_id)
