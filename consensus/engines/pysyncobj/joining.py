"""Keeps a member without data from voting until it knows what it may have forgotten.

A member with an empty directory cannot tell a new group from a lost disk, so the rules of
``JoinGuard`` apply to both. Each hello carries the state of its sender's log. The member ignores
all Raft messages until it has hellos from all other members.
A new group therefore elects its first leader only when all of its members have met, and a majority
that has lost its directories waits for the rest instead of serving an empty state.

A hello is old news for as long as its link lasts. That is enough: the link began after the loss, so
the hello covers every entry and vote of its sender to which the lost data had contributed.
"""

from __future__ import annotations

from typing import Final

from consensus.engines.joining import JoinGuard, LogState
from consensus.engines.pysyncobj.append_entries import Message
from consensus.engines.pysyncobj.config import MemberConfig, PeerNode
from consensus.engines.pysyncobj.journal import SegmentJournal
from consensus.engines.pysyncobj.raft import NEVER, Raft
from consensus.runtime.logs import get_logger
from consensus.transport.dialling import UNREACHABLE_S, LogThrottle

log = get_logger(__name__)

_UNKNOWN: Final = (0, (0, 0), True)
"""The state of a member of 0.12, whose hello has none. It counts as a member without data."""


class Joining:
    """Applies a ``JoinGuard`` to PySyncObj."""

    def __init__(self, raft: Raft, config: MemberConfig, journal: SegmentJournal) -> None:
        self._raft = raft
        self._config = config
        self._journal = journal
        self._guard = JoinGuard(joining=journal.joining, durable=True)
        self._answers: dict[PeerNode, LogState] = {}
        self._warn_at_s = raft.now_s() + UNREACHABLE_S
        self._warnings = LogThrottle()

    def own_state(self) -> Message:
        """Return the part of this member's hello that describes its log."""
        return {"log": (self._raft.term, self._journal.end, self._guard.joining)}

    def on_hello(self, node: PeerNode, hello: Message) -> None:
        """Take note of the state of a peer's log."""
        term, end, joining = hello.get("log", _UNKNOWN)
        self._answers[node] = LogState(term, end, joining, lists_asker=True, knew_other_data=True)

    def accepts(self, message: Message) -> bool:
        """Return whether PySyncObj may handle one of its messages."""
        if message["type"] == "request_vote":
            return self._guard.may_vote_for((message["last_log_term"], message["last_log_index"]))
        return self._guard.informed

    def before_tick(self) -> None:
        """End the joining if the member has caught up; until then, keep it from campaigning."""
        guard = self._guard
        if not guard.joining:
            return
        answers = list(self._answers.values())
        if len(answers) == len(self._config.peers):
            term = max((answer.term for answer in answers), default=0)
            if term > self._raft.term:
                self._raft.use_up_vote(term)  # the lost data may have held a vote in this term
            guard.record(answers)
        if guard.has_caught_up(self._journal.end):
            guard.joining = False
            self._journal.set_joined()
            self._raft.reset_election_timer(self._config.election_max_s if answers else 0.0)
            return
        self._raft.reset_election_timer(NEVER)
        is_late = not guard.informed and self._raft.now_s() > self._warn_at_s
        if is_late and self._warnings.is_due(None):
            log.warning(
                "this member has no data, and waits for the other members: start them. If the "
                "group is not new and no data was lost, check the data directory",
                missing=[node.name for node in self._config.peers if node not in self._answers],
            )
