"""The leader's requests at their receiver: AppendEntries, Heartbeat and InstallSnapshot (figure 2).

Responses about the log leave once the log is on disk.
"""

from __future__ import annotations

from consensus.raft import election
from consensus.raft.invariants import CommittedEntriesDiffer, LogRolledBack
from consensus.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
)
from consensus.raft.state import RaftState
from consensus.types import NodeId


def handle_append_entries(state: RaftState, message: AppendEntries) -> None:
    """Append entries after the last one that matches; truncate only where logs conflict."""
    election.follow(state, message)
    if message.prev_log_index < state.commit_index:
        _check_committed(state, message)
        # An outdated message: the logs match at least up to the commit index.
        if not message.quiet:
            _accept(state, message.sender, state.commit_index)
        return
    if not state.log.has(message.prev_log_index, message.prev_log_term):
        _check_committed(state, message)
        if message.prev_log_index <= state.confirmed_index:
            raise LogRolledBack(message.prev_log_index)
        _reject(state, message)
        return
    last_new_index = message.prev_log_index + len(message.entries)
    for number, entry in enumerate(message.entries):
        if not state.log.has(entry.index, entry.term):
            if entry.index <= state.log.last_index:
                state.truncate(entry.index - 1)
            state.log.append(message.entries[number:])
            break
    # Entries after last_new_index may conflict with the leader's log.
    state.commit_to(min(message.leader_commit, last_new_index))
    if not message.quiet:
        _accept(state, message.sender, last_new_index)


def handle_heartbeat(state: RaftState, message: Heartbeat) -> None:
    """Follow the leader, and commit as far as it knows that the logs match.

    The leader sends only an index that this member has acknowledged, except to a removed member
    (round 0). An older copy of the log may lack that entry, or have one of another term there.
    """
    election.follow(state, message)
    if message.round and not state.config.reusable_ids:
        state.confirmed_index = max(state.confirmed_index, message.leader_commit)
        if message.leader_commit > state.log.last_index:
            raise LogRolledBack(message.leader_commit)
    index = min(message.leader_commit, state.log.last_index)
    if not message.round or state.log.has(index, state.term):
        state.commit_to(index)
    state.send(
        HeartbeatResponse(
            state.node_id,
            message.sender,
            state.term,
            message.round,
            state.recovering,
            state.offered_priority,
        )
    )


def handle_install_snapshot(state: RaftState, message: InstallSnapshot) -> None:
    """Replace the log by a snapshot, unless the log has the snapshot's last entry."""
    election.follow(state, message)
    snapshot = message.snapshot
    if state.log.has(snapshot.index, snapshot.term):
        state.commit_to(snapshot.index)
    elif snapshot.index > state.commit_index:
        state.restore(snapshot)
    _accept(state, message.sender, state.commit_index)


def _check_committed(state: RaftState, message: AppendEntries) -> None:
    """Stop this member, instead of each leader in turn, if their committed entries differ."""
    if state.config.reusable_ids:  # such members may restart without their data
        return
    terms = [message.prev_log_term, *(entry.term for entry in message.entries)]
    index = min(state.commit_index, message.prev_log_index + len(message.entries))
    if index < message.prev_log_index:
        return
    term = terms[index - message.prev_log_index]
    snapshot = state.log.snapshot
    matches = term <= snapshot.term if index < snapshot.index else state.log.has(index, term)
    if not matches:
        raise CommittedEntriesDiffer(state.node_id)


def _accept(state: RaftState, leader: NodeId, match_index: int) -> None:
    state.send_after_persist(
        AppendEntriesResponse(
            state.node_id, leader, state.term, success=True, match_index=match_index
        )
    )


def _reject(state: RaftState, message: AppendEntries) -> None:
    """Tell the leader where the logs may match, so that it can skip whole terms."""
    conflict_index = state.log.last_index_not_above(message.prev_log_index, message.prev_log_term)
    state.send_after_persist(
        AppendEntriesResponse(
            state.node_id,
            message.sender,
            state.term,
            success=False,
            rejected_index=message.prev_log_index,
            conflict_index=conflict_index,
            conflict_term=state.log.term_at(conflict_index) or 0,
        )
    )
