"""The interface of the Raft core.

The driver calls ``tick`` at a fixed rate, ``step`` for each message, and the other methods for its
users. They change the state and queue messages. The driver then calls ``take_ready`` and does what
the ``Ready`` asks for.
"""

from __future__ import annotations

from typing import Final

from consensus.raft import election, follower, leader, membership, proposals, reads, replication
from consensus.raft.early_commit import notify_early_commit
from consensus.raft.invariants import check
from consensus.raft.messages import (
    AnyMessage,
    AppendEntries,
    AppendEntriesResponse,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    LogEntry,
    PreVote,
    PreVoteResponse,
    Propose,
    ProposeRejected,
    ReadIndex,
    ReadIndexResponse,
    RequestVote,
    RequestVoteResponse,
    SnapshotMeta,
    TimeoutNow,
)
from consensus.raft.ready import Ready
from consensus.raft.state import RaftState, Write

COMMITTED_BYTES_MAX: Final = 4 << 20
"""Data in ``Ready.committed``; a single larger entry is handed out alone."""


class Core(RaftState):
    """One member of a Raft group, without any I/O. Its rules are in the other modules."""

    # Requests of users.
    propose = proposals.propose
    forward = proposals.forward
    change_membership = membership.change_membership
    change_members = membership.change_members
    read_index = reads.read_index
    transfer_leadership = leader.transfer_leadership
    campaign = election.campaign
    elect_early = election.elect_early

    # Events on the connections to other members.
    reconnected = leader.reconnected
    reset_progress = leader.reset_progress
    leader_disconnected = election.leader_disconnected
    bytes_received = election.bytes_received
    bytes_sent = leader.bytes_sent
    report_snapshot = leader.report_snapshot
    send_log_instead = leader.send_log_instead

    def tick(self) -> None:
        """Advance the time by one tick."""
        self.now_ticks += 1
        if self.writes:
            self.persist_elapsed += 1
        if self.is_leader:
            leader.tick(self)
        else:
            election.tick(self)

    def step(self, message: AnyMessage) -> None:
        """Handle a message, after the rules for terms (paper, section 5.1)."""
        if message.receiver != self.node_id:
            return
        if message.term > self.term and not self._accept_newer_term(message):
            return
        if message.term < self.term:
            self._reject_older_term(message)
            return
        match message:
            case AppendEntries():
                follower.handle_append_entries(self, message)
            case AppendEntriesResponse():
                leader.handle_append_entries_response(self, message)
            case Propose():
                proposals.handle_propose(self, message)
            case ProposeRejected():
                self.rejected_proposals.append(message.request)
            case Heartbeat():
                follower.handle_heartbeat(self, message)
            case HeartbeatResponse():
                leader.handle_heartbeat_response(self, message)
            case ReadIndex():
                reads.handle_read_index(self, message)
            case ReadIndexResponse():
                reads.handle_read_index_response(self, message)
            case PreVote():
                election.handle_pre_vote(self, message)
            case PreVoteResponse():
                election.handle_pre_vote_response(self, message)
            case RequestVote():
                election.handle_request_vote(self, message)
            case RequestVoteResponse():
                election.handle_request_vote_response(self, message)
            case InstallSnapshot():
                follower.handle_install_snapshot(self, message)
            case TimeoutNow() if not (self.disk_stalled or self.machine_stalled or self.recovering):
                self.chosen_by_operator = not message.automatic
                election.campaign(self, by_transfer=True)

    def _accept_newer_term(self, message: AnyMessage) -> bool:
        """Follow the newer term; return False if the message must be ignored instead."""
        match message:
            case PreVote() | RequestVote(transfer=False) if election.has_live_leader(self):
                return False  # a disconnected member must not depose a live leader (4.2.3)
            case PreVote() | PreVoteResponse(granted=True):
                pass  # no member is in that term yet
            case AppendEntries() | Heartbeat() | InstallSnapshot():
                election.become_follower(self, message.term, message.sender)
            case _:
                election.become_follower(self, message.term, None)
        return True

    def _reject_older_term(self, message: AnyMessage) -> None:
        """Answer a request with this member's term, so that the sender steps down."""
        match message:
            case AppendEntries() | Heartbeat() | InstallSnapshot():
                self.send_after_persist(
                    AppendEntriesResponse(self.node_id, message.sender, self.term, success=False)
                )
            case PreVote():
                election.handle_pre_vote(self, message)
            case RequestVote():
                election.handle_request_vote(self, message)

    @property
    def has_ready(self) -> bool:
        """Whether there is anything to do for the driver."""
        written = self._written_hard_state
        return bool(
            self._messages
            or self._messages_after_persist
            or self.log.last_index > self.writing_index
            or self.commit_index != written.commit_index
            or self.term != written.term
            or self.voted_for != written.voted_for
            or min(self.commit_index, self.log.persisted_index) > self._applying_index
            or self.append_due
            or reads.round_due(self)
            or self.reads
            or self.rejected_proposals
            or self._snapshot is not None
        )

    def take_ready(self) -> Ready:
        """Return what the driver must do since the last call."""
        if self.is_leader:
            replication.send_scheduled(self)
            if reads.round_due(self):
                reads.send_heartbeats(self)
        if self.repairing and (self.log.term_at(self.applied_index) or 0) > self.lost_term:
            self.lost_term = 0
        entries = self._take_entries()
        written = self._written_hard_state
        has_vote = (
            self.term != written.term
            or self.voted_for != written.voted_for
            or self.lost_term != written.lost_term
        )
        if self.is_leader and (
            has_vote or (self.writes and any(write.has_vote for write in self.writes))
        ):
            # A sole voter leads by its own vote, which is not on disk yet. After a crash it could
            # lead the same term again, with other entries, so no member may receive these before.
            self._messages_after_persist[:0] = self._messages
            self._messages.clear()
        hard_state = None
        if has_vote or self.commit_index != written.commit_index:
            hard_state = self._written_hard_state = self.hard_state
        self._ready_number += 1
        ready = Ready(
            number=self._ready_number,
            messages=tuple(self._messages),
            hard_state=hard_state,
            entries=entries,
            snapshot=self._snapshot,
            must_sync=bool(entries) or has_vote or self._snapshot is not None,
            messages_after_persist=tuple(self._messages_after_persist),
            committed=self._take_committed(),
            reads=tuple(self.reads),
            rejected_proposals=tuple(self.rejected_proposals),
        )
        self._messages.clear()
        self._messages_after_persist.clear()
        self.reads.clear()
        self.rejected_proposals.clear()
        self._snapshot = None
        if ready.must_sync:
            self.writes.append(Write(ready.number, self.writing_index, has_vote, self.now_ticks))
        return ready

    def _take_entries(self) -> tuple[LogEntry, ...]:
        """Return the entries that must be written."""
        last_index = self.log.last_index
        if last_index <= self.writing_index:
            return ()
        entries = tuple(self.log.slice(self.writing_index + 1, last_index + 1))
        self.writing_index = last_index
        return entries

    def _take_committed(self) -> tuple[LogEntry, ...]:
        """Return the entries that must be applied: committed, and on this member's disk."""
        last_index = min(self.commit_index, self.log.persisted_index)
        if last_index <= self._applying_index:
            return ()
        first = self._applying_index + 1
        committed = tuple(self.log.slice(first, last_index + 1, COMMITTED_BYTES_MAX))
        self._applying_index = committed[-1].index
        return committed

    def persisted(self, number: int) -> None:
        """Report that everything up to ``Ready`` ``number`` is on disk."""
        synced = 0
        while self.writes and self.writes[0].number <= number:
            synced = self.writes.popleft().last_index
        self.persist_elapsed = 0
        if synced > self.log.persisted_index:
            self.log.persisted_index = synced
            if self.is_leader and synced > self.commit_index:
                leader.advance_commit(self)
                notify_early_commit(self)

    def applied(self, index: int) -> None:
        """Report that the state machine has applied everything up to ``index``."""
        check(self.applied_index <= index <= self._applying_index, f"applied {index} unasked")
        self.applied_index = index

    def compact(self, index: int) -> SnapshotMeta:
        """Remove the log up to ``index``, for which a snapshot is on disk."""
        check(index <= self.applied_index, "the snapshot is beyond the applied index")
        term = self.log.term_at(index)
        check(term is not None, f"no entry at {index} to compact up to")
        meta = SnapshotMeta(index, term or 0, self.log.configuration_at(index))
        self.log.compact(meta)
        return meta
