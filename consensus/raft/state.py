"""The state of one member: figure 2 of the paper, and what this implementation adds.

The rules are functions on this state. Each group of fields names the modules that write it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

import attrs

from consensus.raft.config import CoreConfig
from consensus.raft.configuration import Configuration
from consensus.raft.invariants import check
from consensus.raft.log import RaftLog
from consensus.raft.messages import AnyMessage, ReadIndex, SnapshotMeta
from consensus.raft.progress import Progress, SeenProposals
from consensus.raft.ready import HardState, ReadState
from consensus.types import NodeId, Role

if TYPE_CHECKING:
    import random

KEEP_UP_TIMEOUTS: Final = 5
"""A member that takes more election timeouts than this to store an entry is slow."""


@attrs.define(slots=True)
class ReadRound:
    """A round of heartbeats, and the reads that wait for its majority."""

    number: int
    read_index: int
    reads: list[ReadIndex]


@attrs.define(slots=True)
class Write:
    """A ``Ready`` that is being synced: entries up to ``last_index``, perhaps a term or vote."""

    number: int
    last_index: int
    has_vote: bool
    began_tick: int = 0


class RaftState:
    """One member's state, initially from its disk. ``prng`` determines election timeouts."""

    def __init__(
        self,
        config: CoreConfig,
        log: RaftLog,
        hard_state: HardState,
        prng: random.Random,
        applied_index: int = 0,
    ) -> None:
        self.config = config
        self.node_id = config.node_id
        self.prng = prng

        # Persistent state on all servers: election.py, log.py.
        self.log = log
        # A crash may have lost the hard state after entries of a newer term. This member received
        # them from that term's leader and did not vote in it, or the vote would be on disk.
        self.term = max(hard_state.term, log.last_term)
        self.voted_for = hard_state.voted_for if self.term == hard_state.term else None
        self.lost_term = hard_state.lost_term

        # Volatile state on all servers: commit_to below, core.py.
        self.applied_index = max(applied_index, log.snapshot.index)
        self.commit_index = max(min(hard_state.commit_index, log.last_index), self.applied_index)
        check(self.applied_index <= log.last_index, "the applied index is beyond the log")

        # Elections: election.py.
        self.role = Role.FOLLOWER
        self.leader: NodeId | None = None
        self.votes: dict[NodeId, bool] = {}
        self.campaign_by_transfer = False
        self.chosen_by_operator = False  # as the target of a transfer; reset by the driver
        self.confirmed_index = 0  # acknowledged by this member, as its leader reports
        self.restarted = self.term > 0
        self.restart_election_timer()

        self.reset_leader_state()

        # Time, and the next Ready: core.py.
        self.now_ticks = 0
        self.persist_elapsed = 0
        self.machine_stalled = False  # set by the driver
        self.accepts_from_learner: Callable[[Sequence[bytes]], bool] | None = None  # likewise
        self.wants_state = False  # likewise: the machine waits for the state of a leader
        self.sends_state = False  # likewise: a member with an empty log is sent a snapshot
        self.offered_priority = 0  # likewise: the leader priority while the machine keeps up
        self.writing_index = log.last_index
        self._applying_index = self.applied_index
        self._written_hard_state = hard_state
        self.writes: deque[Write] = deque()
        self._ready_number = 0
        self._messages: list[AnyMessage] = []
        self._messages_after_persist: list[AnyMessage] = []
        self.reads: list[ReadState] = []
        self.rejected_proposals: list[int] = []
        self._snapshot: SnapshotMeta | None = None

    def reset_leader_state(self) -> None:
        """Initialize the volatile state on leaders."""
        # Replication: replication.py, leader.py, proposals.py, early_commit.py.
        self.progress: dict[NodeId, Progress] = {}
        self.leader_since = 0
        self.append_due = False
        self.uncommitted_bytes = 0
        self.seen_proposals = SeenProposals()
        self.early_commit_index = 0
        # Timers and transfer: leader.py.
        self.recent_last_indexes = deque(
            [0], maxlen=KEEP_UP_TIMEOUTS * self.config.election_timeout_ticks + 1
        )
        self.heartbeat_elapsed = 0
        self.quorum_elapsed = 0
        self.transfer_target: NodeId | None = None
        self.transfer_is_automatic = False
        # Reads: reads.py.
        self.waiting_reads: list[ReadIndex] = []
        self.read_rounds: deque[ReadRound] = deque()
        self.heartbeat_round = 0

    @property
    def configuration(self) -> Configuration:
        """The configuration in force: the newest one in the log, committed or not."""
        return self.log.configurations[-1][1]

    @property
    def is_leader(self) -> bool:
        """Whether this member is the leader of its term."""
        return self.role is Role.LEADER

    @property
    def is_leaving(self) -> bool:
        """Whether this leader is no longer a voter, and so accepts no proposals."""
        return self.is_leader and not self.configuration.is_voter(self.node_id)

    @property
    def repairing(self) -> bool:
        """Whether the disk was damaged, so that the log may lack acknowledged entries.

        The member then neither votes nor campaigns, until it has applied an entry of a term above
        ``lost_term``, the last one in which it acknowledged entries. The leader of that newer term
        was elected without this member's vote, and therefore has every committed entry.
        """
        return self.lost_term > 0

    @property
    def recovering(self) -> bool:
        """Whether the group cannot rely on this member now: it lacks its vote or its state."""
        return self.repairing or self.wants_state

    @property
    def peers(self) -> list[NodeId]:
        """The members that this leader sends to, in a fixed order."""
        return sorted(self.progress)

    @property
    def disk_stalled(self) -> bool:
        """Whether a sync has taken an election timeout or longer."""
        return bool(self.writes) and self.persist_elapsed >= self.config.election_timeout_ticks

    @property
    def unsynced_ticks(self) -> int:
        """How long the oldest data that is not on disk yet has waited, including its sync."""
        return self.now_ticks - self.writes[0].began_tick if self.writes else 0

    def keeps_up(self, node: NodeId) -> bool:
        """Whether a member has stored all that this leader had ``KEEP_UP_TIMEOUTS`` ago.

        A slow member answers heartbeats, so only this shows that the group could not commit with
        it. A new leader assumes that all members keep up, and so does a leader without new entries.
        """
        if node == self.node_id:
            return self.unsynced_ticks < KEEP_UP_TIMEOUTS * self.config.election_timeout_ticks
        progress = self.progress.get(node)
        return progress is not None and progress.match_index >= self.recent_last_indexes[0]

    @property
    def hard_state(self) -> HardState:
        """What must be on disk before this member votes or acknowledges anything."""
        return HardState(self.term, self.voted_for, self.commit_index, self.lost_term)

    def restart_election_timer(self) -> None:
        """Start an election timeout between one and two times the configured one."""
        base = self.config.election_timeout_ticks
        self.election_timeout = base + self.prng.randrange(base)
        self.election_elapsed = 0

    def commit_to(self, index: int) -> None:
        """Raise the commit index; it never decreases."""
        self.commit_index = max(self.commit_index, index)

    def truncate(self, last_index: int) -> None:
        """Remove the entries after ``last_index``, because they conflict with the leader's."""
        check(
            last_index >= self.commit_index,
            f"truncation to {last_index} would drop entries committed up to {self.commit_index}",
        )
        self.log.truncate(last_index)
        self._limit_writes(last_index)

    def restore(self, snapshot: SnapshotMeta) -> None:
        """Replace the log and the state machine by a snapshot (paper, section 7)."""
        self.log = RaftLog(snapshot)
        self._limit_writes(snapshot.index)
        self._snapshot = snapshot
        self.writing_index = self._applying_index = snapshot.index
        self.applied_index = self.commit_index = snapshot.index

    def _limit_writes(self, last_index: int) -> None:
        """A sync that ends later says nothing about the entries that replace the removed ones."""
        self.writing_index = min(self.writing_index, last_index)
        for write in self.writes:
            write.last_index = min(write.last_index, last_index)

    def send(self, message: AnyMessage) -> None:
        """Send a message with the next ``Ready``."""
        self._messages.append(message)

    def send_after_persist(self, message: AnyMessage) -> None:
        """Send a message once everything that it depends on is on disk."""
        self._messages_after_persist.append(message)
