"""Elections (paper, sections 5.2 and 5.4.1) with pre-votes (thesis, section 9.6).

A follower whose election timeout passes asks all voters for pre-votes, without a new term: a member
that was only disconnected cannot depose a live leader when it returns. With a majority of pre-votes
it becomes a candidate: it raises its term, votes for itself and asks for votes.
"""

from __future__ import annotations

from consensus.raft import reads, replication
from consensus.raft.invariants import check
from consensus.raft.messages import (
    AnyMessage,
    PreVote,
    PreVoteResponse,
    RequestVote,
    RequestVoteResponse,
)
from consensus.raft.quorum import VoteResult, vote_result
from consensus.raft.state import RaftState
from consensus.types import NodeId, Role


def tick(state: RaftState) -> None:
    """Advance the election timer of a follower or candidate."""
    if state.role is Role.CANDIDATE and state.writes:
        return  # its requests for votes have not left yet
    state.election_elapsed += 1
    if state.election_elapsed < state.election_timeout:
        campaigns = state.role is not Role.FOLLOWER and not state.writes
        if campaigns and state.election_elapsed % state.config.heartbeat_ticks == 0:
            _request_votes(state)  # requests and responses may be lost (paper, section 5.1)
        return
    state.restart_election_timer()
    # A member that may not campaign still grants votes: its configuration may be outdated, and its
    # vote the deciding one.
    state.leader = None
    if not state.disk_stalled:
        campaign(state)


def campaign(state: RaftState, *, by_transfer: bool = False) -> None:
    """Start an election, if this member may. A leadership transfer needs no pre-vote."""
    if state.is_leader or not _may_campaign(state):
        return
    state.campaign_by_transfer = by_transfer
    pre_vote = state.config.pre_vote and not by_transfer
    _become_candidate(state, Role.PRE_CANDIDATE if pre_vote else Role.CANDIDATE)


def _may_campaign(state: RaftState) -> bool:
    """Whether this member is a voter in the configuration in force, or in the committed one.

    As long as its removal is not committed, it may have the only log that can win an election. Then
    it must finish the removal (section 4.2.2).

    A sole voter would lead at once, so it waits until an early commit holds (see ``early_commit``).
    """
    if state.repairing:
        return False
    if state.commit_index > state.log.persisted_index and (
        vote_result(state.configuration, {state.node_id: True}) is VoteResult.WON
    ):
        return False
    committed = state.log.configuration_at(state.commit_index)
    return state.configuration.is_voter(state.node_id) or committed.is_voter(state.node_id)


def _become_candidate(state: RaftState, role: Role) -> None:
    """Become a pre-candidate, or a candidate in a new term."""
    if role is Role.CANDIDATE:
        state.term += 1
        state.voted_for = state.node_id
    state.role = role
    state.leader = None
    state.votes = {state.node_id: True}
    state.restart_election_timer()
    _request_votes(state)
    _count_votes(state)


def _request_votes(state: RaftState) -> None:
    """Send PreVote or RequestVote to every voter that has not answered."""
    end = (state.log.last_index, state.log.last_term)
    for peer in state.configuration.all_voters:
        if peer in state.votes:
            continue
        if state.role is Role.PRE_CANDIDATE:
            state.send(PreVote(state.node_id, peer, state.term + 1, *end))
        else:
            # The candidate's vote for itself must be on disk before anyone counts it.
            state.send_after_persist(
                RequestVote(state.node_id, peer, state.term, *end, state.campaign_by_transfer)
            )


def has_live_leader(state: RaftState) -> bool:
    """Whether this member must assume a live leader, and so may not help to depose it.

    It received a message from the leader within the minimum election timeout, or has just restarted
    and may have received one before.
    """
    timeout = state.config.election_timeout_ticks
    if _has_just_restarted(state):
        return True
    return state.leader is not None and state.election_elapsed < timeout


def handle_pre_vote(state: RaftState, message: PreVote) -> None:
    """Grant a pre-vote if this member would vote for the sender in that term."""
    granted = (
        not state.repairing
        and message.term > state.term
        and state.log.is_up_to_date(message.last_log_index, message.last_log_term)
    )
    term = message.term if granted else state.term
    state.send(PreVoteResponse(state.node_id, message.sender, term, granted))


def handle_request_vote(state: RaftState, message: RequestVote) -> None:
    """Grant one vote per term, to a log at least as up-to-date (figure 2, RequestVote RPC).

    The response waits until the vote is on disk, so that a restart leads to no second vote.
    """
    free = state.voted_for == message.sender or (state.voted_for is None and state.leader is None)
    granted = (
        message.term == state.term
        and free
        and not state.repairing
        and state.log.is_up_to_date(message.last_log_index, message.last_log_term)
    )
    if granted:
        state.voted_for = message.sender
        state.election_elapsed = 0
    state.send_after_persist(
        RequestVoteResponse(state.node_id, message.sender, state.term, granted)
    )


def handle_pre_vote_response(state: RaftState, message: PreVoteResponse) -> None:
    """Count a pre-vote, unless it was granted for an earlier campaign."""
    outdated = message.granted and message.term != state.term + 1
    if state.role is Role.PRE_CANDIDATE and not outdated:
        state.votes[message.sender] = message.granted
        _count_votes(state)


def handle_request_vote_response(state: RaftState, message: RequestVoteResponse) -> None:
    """Count a vote."""
    if state.role is Role.CANDIDATE:
        state.votes[message.sender] = message.granted
        _count_votes(state)


def _count_votes(state: RaftState) -> None:
    result = vote_result(state.configuration, state.votes)
    if result is VoteResult.LOST:
        become_follower(state, state.term, None)
    elif result is VoteResult.WON:
        if state.role is Role.PRE_CANDIDATE:
            _become_candidate(state, Role.CANDIDATE)
        else:
            _become_leader(state)


def _become_leader(state: RaftState) -> None:
    state.role = Role.LEADER
    state.leader = state.node_id
    state.votes = {}
    state.election_elapsed = 0
    replication.start_term(state)


def follow(state: RaftState, message: AnyMessage) -> None:
    """Accept the sender as the leader of this term, and restart the election timeout."""
    if state.role is not Role.FOLLOWER or state.leader != message.sender:
        check(not state.is_leader, f"{message.sender} and {state.node_id} lead term {state.term}")
        become_follower(state, state.term, message.sender)
    state.election_elapsed = 0


def become_follower(state: RaftState, term: int, leader: NodeId | None) -> None:
    """Follow ``leader`` in ``term``; None: the leader is not known yet."""
    if term > state.term:
        state.term = term
        state.voted_for = None
    if state.is_leader:
        reads.fail_reads(state)
    if state.role is not Role.FOLLOWER or state.leader != leader:
        state.restart_election_timer()
    state.role = Role.FOLLOWER
    state.leader = leader
    state.votes = {}
    state.confirmed_index = 0
    state.reset_leader_state()


def leader_disconnected(state: RaftState, peer: NodeId) -> bool:
    """Handle the end of a connection from ``peer``; return whether this member lost its leader.

    The driver then calls ``campaign`` after a short random delay. A process that dies loses its
    connections at once, so an election need not wait for the timeout. Pre-votes protect a leader
    that still has a majority.
    """
    if not (state.config.early_elections and state.config.pre_vote and _follows(state, peer)):
        return False
    state.leader = None
    return True


def elect_early(state: RaftState) -> None:
    """Campaign and vote at once after a restart, because the other members restart too.

    Otherwise the member would assume a live leader for one election timeout. Members that hear a
    leader still refuse their pre-votes. The call has no effect the second time, or after that
    timeout.
    """
    if not (state.config.early_elections and state.config.pre_vote and _has_just_restarted(state)):
        return
    state.restarted = False
    if state.role is Role.FOLLOWER and state.leader is None:
        campaign(state)


def _has_just_restarted(state: RaftState) -> bool:
    return state.restarted and state.now_ticks < state.config.election_timeout_ticks


def bytes_received(state: RaftState, peer: NodeId) -> None:
    """Restart the election timeout: a part of a long message came from the leader."""
    if _follows(state, peer):
        state.election_elapsed = 0


def _follows(state: RaftState, peer: NodeId) -> bool:
    return state.role is Role.FOLLOWER and state.leader == peer
