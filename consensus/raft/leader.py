"""The leader: responses of the followers, the commit index, timers, leadership transfer.

Paper, sections 5.3 and 5.4.2; thesis, sections 3.10 (leadership transfer) and 6.2 (check quorum).
"""

from __future__ import annotations

from consensus.errors import BadTransferTarget, NotLeader
from consensus.raft import election, membership, reads, replication
from consensus.raft.invariants import CommittedEntriesDiffer
from consensus.raft.messages import AppendEntriesResponse, HeartbeatResponse, TimeoutNow
from consensus.raft.progress import Progress, ProgressState
from consensus.raft.quorum import VoteResult, committed_index, vote_result
from consensus.raft.state import RaftState
from consensus.types import NodeId


def tick(state: RaftState) -> None:
    """Send heartbeats, step down without a majority, and transfer leadership in a disk stall."""
    state.recent_last_indexes.append(state.log.last_index)
    state.heartbeat_elapsed += 1
    state.quorum_elapsed += 1
    if state.quorum_elapsed >= state.config.election_timeout_ticks:
        state.quorum_elapsed = 0
        if state.transfer_target is not None:
            state.transfer_target = None  # it did not take over in time
            membership.advance_change(state)
        if not _quorum_is_active(state):
            election.become_follower(state, state.term, None)
            return
        membership.forget_removed(state, timed_out=True)
    if state.disk_stalled or state.machine_stalled or state.wants_state:
        _transfer_to_healthy_voter(state)
    if state.heartbeat_elapsed >= state.config.heartbeat_ticks:
        state.heartbeat_elapsed = 0
        for progress in state.progress.values():
            progress.retry_due = True
        reads.send_heartbeats(state)


def _transfer_to_healthy_voter(state: RaftState) -> None:
    """Transfer leadership to a voter that answers and whose disk works, if there is one.

    Otherwise this member continues to lead: no other could commit, and reads need a leader.
    """
    timeout = state.config.election_timeout_ticks
    needed = state.commit_index
    if state.disk_stalled:
        needed = max(needed, state.log.persisted_index + 1)
    healthy = [
        peer
        for peer, progress in sorted(state.progress.items())
        if state.configuration.is_voter(peer)
        and progress.match_index >= needed
        and not progress.is_recovering(state.now_ticks)
        and state.now_ticks - (progress.active_tick or 0) < timeout
    ]
    if healthy and state.transfer_target is None:
        # In turns, because a voter with a stalled machine ignores the request.
        target = healthy[state.now_ticks // timeout % len(healthy)]
        transfer_leadership(state, target, automatic=True)


def _quorum_is_active(state: RaftState) -> bool:
    """Check quorum: whether a majority has answered since the last check."""
    config = state.config
    since_tick = state.now_ticks - config.quorum_timeout_ticks + config.election_timeout_ticks
    active = {
        peer: progress.recent_active or (progress.active_tick or state.leader_since) > since_tick
        for peer, progress in state.progress.items()
    }
    active[state.node_id] = True
    for progress in state.progress.values():
        progress.recent_active = False
    return vote_result(state.configuration, active) is VoteResult.WON


def handle_append_entries_response(state: RaftState, message: AppendEntriesResponse) -> None:
    """Update a member's match index and next index, commit, and send what it still lacks."""
    progress = _mark_active(state, message.sender)
    if progress is None:
        return
    if not message.success:
        _handle_rejection(state, progress, message)
        return
    match_index = message.match_index
    if match_index > state.log.last_index:
        raise CommittedEntriesDiffer(message.sender)
    was_paused = progress.paused
    advanced = progress.acknowledged(match_index)
    if (progress.state is ProgressState.PROBE and advanced) or (
        progress.state is ProgressState.SNAPSHOT and match_index >= progress.snapshot_index
    ):
        progress.become_replicate()
        advanced = True
    if advanced and match_index > state.commit_index:
        advance_commit(state)
    if state.is_leader and (advanced or was_paused):
        replication.schedule_append(state, progress)
        if state.transfer_target == message.sender:
            _continue_transfer(state)
        if not state.configuration.is_voter(message.sender):
            membership.forget_removed(state)


def _mark_active(state: RaftState, peer: NodeId) -> Progress | None:
    """Record that a member has answered; None if this leader does not replicate to it."""
    progress = state.progress.get(peer)
    if progress is not None:
        progress.recent_active = True
        progress.active_tick = state.now_ticks
    return progress


def _handle_rejection(state: RaftState, progress: Progress, message: AppendEntriesResponse) -> None:
    try_index = message.conflict_index
    if message.conflict_index > state.log.snapshot.index:
        # Both sides skip a whole term, so that the match index is found in a round trip per term.
        try_index = state.log.last_index_not_above(message.conflict_index, message.conflict_term)
    if progress.rejected(message.rejected_index, try_index):
        progress.needs_state = state.sends_state and progress.next_index == 1
        replication.schedule_append(state, progress)


def advance_commit(state: RaftState) -> None:
    """Commit what a majority has on disk, if the last entry is of this term (figure 8)."""
    match_index = {peer: progress.match_index for peer, progress in state.progress.items()}
    match_index[state.node_id] = state.log.persisted_index
    index = committed_index(state.configuration, match_index)
    if index <= state.commit_index or state.log.term_at(index) != state.term:
        return
    entries = state.log.slice(state.commit_index + 1, index + 1)
    state.uncommitted_bytes -= sum(len(entry.data) for entry in entries)
    state.commit_to(index)
    state.append_due = True  # for the new commit index
    reads.confirm_rounds(state)
    membership.advance_change(state)


def handle_heartbeat_response(state: RaftState, message: HeartbeatResponse) -> None:
    """Count the response for reads, and send again what the member may have lost."""
    progress = _mark_active(state, message.sender)
    if progress is None:
        return
    progress.recovering = message.recovering
    progress.priority = message.priority
    progress.heartbeat_round = max(progress.heartbeat_round, message.round)
    if progress.retry_due:  # not after each round for reads: the member may still be syncing
        progress.retry_due = False
        progress.heartbeat_answered()
        if progress.match_index < state.log.last_index:
            replication.schedule_append(state, progress, even_empty=True)
    reads.confirm_rounds(state)


def reconnected(state: RaftState, peer: NodeId) -> None:
    """Send to a member at once over its new connection, not after the next heartbeat."""
    progress = state.progress.get(peer)
    if progress is not None:
        progress.reconnected()
        # The first leader starts at index 1, so that a founder that starts late rejects nothing.
        progress.needs_state = state.sends_state and progress.next_index == 1
        replication.schedule_append(state, progress, even_empty=True)


def reset_progress(state: RaftState, peer: NodeId) -> None:
    """Forget what a member has acknowledged and proposed: it has restarted without its data."""
    if state.progress.pop(peer, None) is not None:
        state.seen_proposals.forget(peer)
        replication.add_new_members(state)


def bytes_sent(state: RaftState, peer: NodeId) -> None:
    """Count a member as active that receives a long message and cannot answer yet."""
    progress = state.progress.get(peer)
    if progress is not None:
        progress.recent_active = True


def report_snapshot(state: RaftState, peer: NodeId, *, arrived: bool, index: int = 0) -> None:
    """Continue replication after the transfer of a snapshot has ended.

    ``index`` is the last entry in the snapshot that arrived, which can be newer than the requested
    one. The log may have been compacted up to it, so an earlier probe would need another snapshot.
    """
    progress = state.progress.get(peer)
    if progress is None or progress.state is not ProgressState.SNAPSHOT:
        return
    progress.snapshot_index = max(progress.snapshot_index, index) if arrived else 0
    progress.become_probe()


def send_log_instead(state: RaftState, peer: NodeId) -> bool:
    """Send the whole log to a member with an empty one; return whether it needed a snapshot."""
    progress = state.progress.get(peer)
    if progress is None or not progress.needs_state:
        return False
    progress.needs_state = False
    return not state.log.snapshot.index


def transfer_leadership(state: RaftState, target: NodeId, *, automatic: bool = False) -> None:
    """Let ``target`` take over within an election timeout (section 3.10).

    A transfer is an operator's unless it is ``automatic``, or this member's machine is stalled.

    Raises:
        NotLeader: this member is not the leader.
        BadTransferTarget: ``target`` is not another voter.
    """
    if not state.is_leader:
        raise NotLeader(state.leader)
    if target == state.node_id or not state.configuration.is_voter(target):
        raise BadTransferTarget(f"{target!r} is not another voter of this group")
    state.transfer_target = target
    state.transfer_is_automatic = automatic or state.machine_stalled
    state.quorum_elapsed = 0
    _continue_transfer(state)


def _continue_transfer(state: RaftState) -> None:
    """Ask the target to campaign once it has the whole log."""
    target = state.transfer_target
    if target is None or target not in state.progress:
        return
    progress = state.progress[target]
    if progress.match_index == state.log.last_index:
        state.send(TimeoutNow(state.node_id, target, state.term, state.transfer_is_automatic))
    else:
        replication.schedule_append(state, progress)
