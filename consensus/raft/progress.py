"""What a leader records about each other member: progress of replication, forwarded proposals."""

from __future__ import annotations

import enum
from collections import deque
from typing import Final

from consensus.types import NodeId

REMEMBERED_MAX: Final = 4_096
"""Forwarded proposals remembered per sender."""


class ProgressState(enum.Enum):
    """How a leader sends entries to one member (the same three states as in etcd)."""

    PROBE = "probe"
    """The match index is not known: one message at a time."""
    REPLICATE = "replicate"
    """The match index is known: messages are pipelined, up to the in-flight limits."""
    SNAPSHOT = "snapshot"
    """The member needs a snapshot: no entries until its transfer has ended."""


class Progress:
    """Replication to one member. ``match_index < next_index`` always holds.

    The limits are for unanswered AppendEntries with entries. A single message may exceed
    ``inflight_bytes_max``.
    """

    def __init__(
        self, next_index: int, inflight_messages_max: int, inflight_bytes_max: int
    ) -> None:
        self.match_index = 0
        self.next_index = next_index
        self.state = ProgressState.PROBE
        self.snapshot_index = 0
        self.probe_sent = False
        self.empty_due = False  # send AppendEntries even without entries
        self.retry_due = True  # the next response to a heartbeat may cause an AppendEntries
        self.commit_sent = 0  # the greatest commit index sent
        self.forwarded_index = 0  # the last entry that the member proposed
        self.heartbeat_round = 0  # the last heartbeat that it answered
        self.active_tick: int | None = None  # when it last answered; None: never
        self.recovering = False  # as it said in that answer; see RaftState.recovering
        self.priority = 0  # likewise; see RaftState.offered_priority
        self.rebuild_until = 0  # the tick until which its restart for a rebuild is expected
        self.needs_state = False  # its log is empty, so it is sent a snapshot and not entry 1
        # For check quorum: a new member counts as active for one election timeout.
        self.recent_active = True
        self._inflight: deque[tuple[int, int]] = deque()
        self._inflight_bytes = 0
        self._messages_max = inflight_messages_max
        self._bytes_max = inflight_bytes_max

    @property
    def paused(self) -> bool:
        """Whether no more entries may be sent now."""
        if self.state is ProgressState.PROBE:
            return self.probe_sent
        if self.state is ProgressState.SNAPSHOT:
            return True
        return len(self._inflight) >= self._messages_max or self._inflight_bytes >= self._bytes_max

    def is_recovering(self, now_ticks: int) -> bool:
        """Whether the member lacks its vote or its state, or is about to."""
        return self.recovering or now_ticks < self.rebuild_until

    def become_probe(self) -> None:
        """Search the match index, from the last index known to match."""
        self.next_index = max(self.match_index, self.snapshot_index) + 1
        self._enter(ProgressState.PROBE)

    def become_replicate(self) -> None:
        """Pipeline the entries after the match index."""
        self.next_index = self.match_index + 1
        self._enter(ProgressState.REPLICATE)

    def become_snapshot(self, snapshot_index: int) -> None:
        """Send nothing until the transfer of this snapshot has ended."""
        self._enter(ProgressState.SNAPSHOT)
        self.snapshot_index = snapshot_index

    def sent(self, last_index: int, size: int) -> None:
        """Record that entries up to ``last_index`` with ``size`` bytes are in flight."""
        if self.state is ProgressState.REPLICATE:
            self.next_index = last_index + 1
            self._inflight.append((last_index, size))
            self._inflight_bytes += size
        else:
            self.probe_sent = True

    def acknowledged(self, index: int) -> bool:
        """Raise the match index to ``index``; return False if it was at least there before."""
        while self._inflight and self._inflight[0][0] <= index:
            self._inflight_bytes -= self._inflight.popleft()[1]
        if index <= self.match_index:
            return False
        self.match_index = index
        self.needs_state = False
        self.next_index = max(self.next_index, index + 1)
        self.probe_sent = False
        return True

    def rejected(self, rejected_index: int, try_index: int) -> bool:
        """Continue after ``try_index``, because the member's log differs at ``rejected_index``.

        Returns False if the rejection is outdated: the message came late or repeatedly.
        """
        if self.state is ProgressState.REPLICATE:
            if rejected_index <= self.match_index:
                return False
            self.become_probe()
            return True
        if self.state is ProgressState.SNAPSHOT or rejected_index != self.next_index - 1:
            return False
        self.next_index = max(min(rejected_index, try_index + 1), self.match_index + 1)
        self.probe_sent = False
        return True

    def heartbeat_answered(self) -> None:
        """Allow one more message, in case those in flight were lost."""
        self.probe_sent = False
        if self.state is ProgressState.REPLICATE and self.paused:
            self._inflight_bytes -= self._inflight.popleft()[1]

    def reconnected(self) -> None:
        """Send again what was in flight: the old connection may have lost it."""
        if self.rebuild_until:  # it has restarted, and its next answer tells how far it is
            self.rebuild_until, self.recovering = 0, True
        if self.state is ProgressState.REPLICATE:
            self.become_probe()
        self.probe_sent = False

    def _enter(self, state: ProgressState) -> None:
        self.state = state
        self.probe_sent = False
        self.snapshot_index = 0
        self._inflight.clear()
        self._inflight_bytes = 0


class SeenProposals:
    """The forwarded proposals of the leader's term: each is appended at most once."""

    def __init__(self) -> None:
        self._recent: dict[NodeId, deque[int]] = {}
        self._numbers: dict[NodeId, set[int]] = {}
        self._floor: dict[NodeId, int] = {}

    def add(self, sender: NodeId, request: int) -> bool:
        """Record a proposal; return False if it was seen before or is too old to decide."""
        numbers = self._numbers.setdefault(sender, set())
        if request in numbers or request <= self._floor.get(sender, -1):
            return False
        recent = self._recent.setdefault(sender, deque())
        numbers.add(request)
        recent.append(request)
        if len(recent) > REMEMBERED_MAX:
            oldest = recent.popleft()
            numbers.discard(oldest)
            self._floor[sender] = max(self._floor.get(sender, -1), oldest)
        return True

    def forget(self, sender: NodeId) -> None:
        """Accept all numbers of a sender again."""
        for known in (self._recent, self._numbers, self._floor):
            known.pop(sender, None)
