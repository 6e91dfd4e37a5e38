"""Membership changes (thesis, chapter 4) with joint consensus (section 4.3).

At most one change is uncommitted, and a leader starts none before it has committed an entry of its
term: otherwise the majorities of two leaders may not overlap. When a joint configuration is
committed, the leader appends the final one. A removed leader steps down once that is committed.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import attrs

from consensus.errors import ChangeUnderWay
from consensus.raft import election, replication
from consensus.raft.changes import next_configuration
from consensus.raft.configuration import Configuration
from consensus.raft.messages import EntryKind, Heartbeat, LogEntry, TimeoutNow
from consensus.raft.proposals import check_can_propose
from consensus.raft.ready import HardState
from consensus.raft.state import RaftState
from consensus.types import MemberChange, NodeId


def change_membership(
    state: RaftState, voters: Iterable[NodeId], learners: Iterable[NodeId] = ()
) -> int:
    """Start a change to exactly these members; return the index of the first entry.

    Raises:
        NotLeader, ProposalDropped: as ``propose``.
        ChangeUnderWay: a change is uncommitted, or the leader has not committed an entry yet.
        ChangeRefused: the change is not possible.
    """
    _check_can_change(state)
    return _append(state, state.configuration.change(voters, learners))


def change_members(state: RaftState, changes: Sequence[MemberChange]) -> int:
    """Start a change by these steps; return the index of the first entry.

    Raises the same errors as ``change_membership``, also if the change is not safe now.
    """
    _check_can_change(state)
    return _append(state, next_configuration(state, changes))


def _check_can_change(state: RaftState) -> None:
    check_can_propose(state)
    if state.log.configurations[-1][0] > state.commit_index or state.configuration.joint:
        raise ChangeUnderWay("a change of members is not committed yet")
    if not state.log.has(state.commit_index, state.term):
        raise ChangeUnderWay("this leader has not committed an entry of its term yet")


def _append(state: RaftState, configuration: Configuration) -> int:
    if state.config.reusable_ids:
        configuration = attrs.evolve(configuration, removed=())
    replication.append(state, [(EntryKind.CONFIGURATION, configuration.encode())])
    replication.add_new_members(state)
    return state.log.last_index


def advance_change(state: RaftState) -> None:
    """Take the next step of a change whose configuration is committed."""
    index, configuration = state.log.configurations[-1]
    if index > state.commit_index:
        return
    if configuration.joint:
        if state.transfer_target is None:
            _append(state, configuration.leave_joint())
        return
    forget_removed(state)
    if not configuration.is_voter(state.node_id):
        _step_down(state)


def forget_removed(state: RaftState, *, timed_out: bool = False) -> None:
    """End replication to removed members once they can learn of their removal.

    Each gets the commit index if it has the entry that removes it. ``timed_out``: do not wait for
    the others any longer.
    """
    index, configuration = state.log.configurations[-1]
    if index > state.commit_index:
        return
    for peer in sorted(set(state.progress) - set(configuration.members)):
        has_entry = state.progress[peer].match_index >= index
        if has_entry:
            state.send(Heartbeat(state.node_id, peer, state.term, state.commit_index, round=0))
        if has_entry or timed_out:
            del state.progress[peer]


def _step_down(state: RaftState) -> None:
    """Let the most up-to-date voter campaign, and follow."""
    voters = [peer for peer in state.peers if state.configuration.is_voter(peer)]
    if voters:
        best = max(voters, key=lambda peer: (state.progress[peer].match_index, peer))
        state.send(TimeoutNow(state.node_id, best, state.term))
    election.become_follower(state, state.term, None)


def force_new_group(state: RaftState) -> tuple[LogEntry, HardState] | None:
    """Return what makes this member the only one, in a new term; None if it already is.

    For the last member of a group that lost its majority for good. It will commit its whole log,
    because it may not know yet which entries the group had committed.
    """
    now = state.configuration
    if now.members == now.voters == (state.node_id,):
        return None
    term = state.term + 1
    data = now.alone(state.node_id).encode()
    entry = LogEntry(state.log.last_index + 1, term, EntryKind.CONFIGURATION, data)
    return entry, HardState(term, state.node_id, state.commit_index)
