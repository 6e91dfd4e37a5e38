"""When a member that starts without data may take part.

In the PySyncObj engine and in ``consensus.syncobj``, a member returns under its old name after the
loss of its data. Such a member has forgotten its votes and acknowledgements. It therefore asks the
others for the state of their logs first. It enters the highest term among them without a free vote.
Until it has caught up, it votes only for logs as complete as the best one in the answers.

A member that has lost its directory needs answers from all others. Even three of four are too few:
the fourth may be a leader that has counted the lost acknowledgement of an entry which none of the
three has yet. It commits that entry with one of them, and this member would then help the other two
to elect a leader without it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from consensus.quorum import is_quorum
from consensus.raft.messages import AnyMessage, PreVote, RequestVote


class LogState(NamedTuple):
    """A member's answer.

    Args:
        end: term and index of its last log entry.
        joining: whether it has not caught up itself.
        lists_asker: whether the asking member is in its configuration.
        knew_other_data: whether it has seen the asking member with another data directory.
    """

    term: int
    end: tuple[int, int]
    joining: bool
    lists_asker: bool
    knew_other_data: bool


class JoinGuard:
    """Filters the Raft messages of a member; ``durable``: whether it is meant to keep its data."""

    def __init__(self, *, joining: bool, durable: bool) -> None:
        self.joining = joining
        self._durable = durable
        self.informed = not joining
        """Whether the member knows the current term."""
        self._end = (0, 0)
        self._listed = False

    def is_sufficient(self, answers: Sequence[LogState], others: int) -> bool:
        """Whether the member may rely on these answers of its ``others`` partners."""
        if self._durable and any(answer.knew_other_data for answer in answers):
            return len(answers) == others
        return is_quorum(len(answers) + 1, others + 1)

    def record(self, answers: Sequence[LogState]) -> None:
        """Set the limits from sufficient answers."""
        self.informed = True
        best = max(answers, key=lambda answer: answer.end, default=None)
        self._end = (0, 0) if best is None else best.end
        self._listed = best is None or best.lists_asker

    def has_caught_up(self, end: tuple[int, int]) -> bool:
        """Whether a log with this last term and index ends the joining."""
        return self._listed and end >= self._end

    def may_vote_for(self, end: tuple[int, int]) -> bool:
        """Whether the member may consider a candidate whose log has this last term and index."""
        return not self.joining or (self.informed and end >= self._end)

    def accepts(self, message: AnyMessage) -> bool:
        """Whether the member may handle a message."""
        if isinstance(message, PreVote | RequestVote):
            return self.may_vote_for((message.last_log_term, message.last_log_index))
        return self.informed

    def may_send(self, message: AnyMessage) -> bool:
        """Whether the member may send a message: it does not campaign while it joins."""
        return not (self.joining and isinstance(message, PreVote | RequestVote))
