"""Linearizable reads with a read index (thesis, section 6.4).

The leader records the read index and sends a round of heartbeats. Once a majority has answered,
this member was the only leader when it recorded the index. Reads during a round share the next one.

A follower's request shows what its answer to a heartbeat would: it was still in the leader's term
after the read began. If these two members are a majority, the read needs no round.
"""

from __future__ import annotations

from typing import Final

from consensus.raft.messages import Heartbeat, ReadIndex, ReadIndexResponse
from consensus.raft.quorum import committed_index
from consensus.raft.ready import ReadState
from consensus.raft.state import RaftState, ReadRound
from consensus.types import NodeId

READS_PENDING_MAX: Final = 100_000
"""Reads that may wait on a leader. Further ones fail at once."""


def read_index(state: RaftState, request: int) -> bool:
    """Ask for a read index, reported in ``Ready.reads``; return False if no leader is known."""
    if state.leader is None:
        return False
    message = ReadIndex(state.node_id, state.leader, state.term, request)
    if state.is_leader:
        handle_read_index(state, message)
    else:
        state.send(message)
    return True


def handle_read_index(state: RaftState, message: ReadIndex) -> None:
    """Queue a read at the leader. Followers repeat a read that is not answered."""
    if not state.is_leader:
        return
    if _is_confirmed_by(state, message.sender):
        _answer(state, message, state.commit_index)
        return
    unconfirmed = sum(len(each.reads) for each in state.read_rounds)
    if len(state.waiting_reads) + unconfirmed < READS_PENDING_MAX:
        state.waiting_reads.append(message)
    else:
        _answer(state, message, None)


def _is_confirmed_by(state: RaftState, sender: NodeId) -> bool:
    """Whether the request of ``sender`` alone confirms the commit index as its read index."""
    return (
        state.early_commit_index <= state.commit_index
        and committed_index(state.configuration, {state.node_id: 1, sender: 1}) == 1
        and _own_term_committed(state)
    )


def _answer(state: RaftState, read: ReadIndex, index: int | None) -> None:
    """Report the read index of a local read, or send that of a follower's. None: it failed."""
    if read.sender == state.node_id:
        state.reads.append(ReadState(read.request, index))
    elif index is not None:
        state.send(ReadIndexResponse(state.node_id, read.sender, state.term, read.request, index))


def round_due(state: RaftState) -> bool:
    """Whether reads wait for a round of heartbeats, and it can be sent."""
    return bool(state.waiting_reads) and not state.read_rounds and _own_term_committed(state)


def _own_term_committed(state: RaftState) -> bool:
    """Whether the leader has committed an entry of its term, and so knows the commit index."""
    return state.log.has(state.commit_index, state.term)


def send_heartbeats(state: RaftState) -> None:
    """Send a round of heartbeats, for all reads that wait for one."""
    reads: list[ReadIndex] = []
    if _own_term_committed(state):
        reads, state.waiting_reads = state.waiting_reads, reads
    state.heartbeat_round += 1
    # With early commit a caller may have its result before the leader's commit index includes it.
    index = max(state.commit_index, state.early_commit_index)
    state.read_rounds.append(ReadRound(state.heartbeat_round, index, reads))
    for peer in state.peers:
        # Entries after the match index may conflict with the leader's log.
        leader_commit = min(state.commit_index, state.progress[peer].match_index)
        state.send(Heartbeat(state.node_id, peer, state.term, leader_commit, state.heartbeat_round))
    confirm_rounds(state)


def confirm_rounds(state: RaftState) -> None:
    """Answer the reads of each round that a majority has answered, once its index is committed."""
    if not state.read_rounds:
        return
    answered = {peer: progress.heartbeat_round for peer, progress in state.progress.items()}
    answered[state.node_id] = state.heartbeat_round
    confirmed = committed_index(state.configuration, answered)
    while (
        state.read_rounds
        and state.read_rounds[0].number <= confirmed
        and state.read_rounds[0].read_index <= state.commit_index
    ):
        done = state.read_rounds.popleft()
        for read in done.reads:
            _answer(state, read, done.read_index)


def handle_read_index_response(state: RaftState, message: ReadIndexResponse) -> None:
    """Report the read index. It is committed, which a follower may not know yet."""
    if state.log.has(message.index, message.term):  # the logs match up to this entry
        state.commit_to(message.index)
    state.reads.append(ReadState(message.request, message.index))


def fail_reads(state: RaftState) -> None:
    """Fail the local reads of a leader that steps down."""
    unconfirmed = [read for each in state.read_rounds for read in each.reads]
    for read in (*unconfirmed, *state.waiting_reads):
        _answer(state, read, None)
