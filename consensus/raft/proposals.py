"""Proposals of commands: at the leader, or forwarded to it by a follower."""

from __future__ import annotations

from collections.abc import Sequence

from consensus.errors import NotLeader, ProposalDropped, QueueFull
from consensus.raft import replication
from consensus.raft.messages import EntryKind, Propose, ProposeRejected
from consensus.raft.state import RaftState


def check_can_propose(state: RaftState) -> None:
    """Raise an error if this member accepts no proposals."""
    if not state.is_leader:
        raise NotLeader(state.leader)
    if state.transfer_target is not None:
        raise ProposalDropped(f"leadership is being transferred to {state.transfer_target}")
    if state.is_leaving:
        raise ProposalDropped("this leader is leaving the group")


def propose(state: RaftState, commands: Sequence[bytes]) -> int:
    """Append commands at the leader and return the index of the first.

    Raises:
        NotLeader: this member is not the leader.
        QueueFull: too much is uncommitted.
        ProposalDropped: a leadership transfer is under way, or the leader was removed.
    """
    check_can_propose(state)
    size = state.uncommitted_bytes + sum(map(len, commands))
    if state.uncommitted_bytes and size > state.config.uncommitted_bytes_max:
        raise QueueFull(f"{state.uncommitted_bytes} bytes are not committed yet")
    first = state.log.last_index + 1
    replication.append(state, [(EntryKind.COMMAND, command) for command in commands])
    return first


def forward(state: RaftState, request: int, commands: Sequence[bytes]) -> bool:
    """Send commands to the leader once; return False if no other member is known to lead.

    ``request`` must grow with each call, also across restarts. A rejection is reported in
    ``Ready.rejected_proposals``. Without one, the outcome is unknown.
    """
    if state.leader is None or state.is_leader:
        return False
    state.send(Propose(state.node_id, state.leader, state.term, request, tuple(commands)))
    return True


def handle_propose(state: RaftState, message: Propose) -> None:
    """Append forwarded commands, or answer that they were not appended.

    Only the leader of the message's term answers, and only to the first copy of the message: in any
    other case the commands may have been appended before.
    """
    if not state.is_leader or not state.seen_proposals.add(message.sender, message.request):
        return
    too_large = max(map(len, message.commands), default=0) > state.config.entry_bytes_max
    try:
        if too_large or message.sender not in state.configuration.members:
            raise ProposalDropped("a command is too large, or its sender is not a member")
        accepts = state.accepts_from_learner
        is_learner = message.sender in state.configuration.learners
        if is_learner and accepts and not accepts(message.commands):
            raise ProposalDropped("the leader accepts no commands from learners at the moment")
        propose(state, message.commands)
    except ProposalDropped:
        state.send(ProposeRejected(state.node_id, message.sender, state.term, message.request))
    else:
        state.progress[message.sender].forwarded_index = state.log.last_index
