"""Checks membership changes.

A change is a list of steps from the configuration in force, so that concurrent changes by several
callers do not undo each other. Like etcd with ``strict-reconfig-check``, the leader refuses a
change after which the group would depend on members that never started or cannot be reached.

One rule keeps overlapping operations apart: each counts only the ``available_members``. A member
that joins, is being rebuilt or repaired, or is down is not among them. A slow member is, so that it
can be replaced, but no change may make the quorum depend on it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from consensus import errors
from consensus.quorum import is_quorum, quorum_size
from consensus.raft.configuration import Configuration, Peer
from consensus.raft.state import RaftState
from consensus.types import (
    AddMember,
    MemberChange,
    NodeId,
    PromoteMember,
    RemoveMember,
    UpdateMember,
)

MEMBERS_MAX: Final = 128
"""Members of a group. The leader sends everything to each of them."""

READY_PERCENT: Final = 90
"""The part of the leader's log that a learner needs before its promotion, as in etcd."""


REBUILD_ELECTION_TIMEOUTS: Final = 30
"""Time in which a member that may be rebuilt has certainly restarted."""


class _Draft:
    """The members after the steps that have been applied so far."""

    def __init__(self, now: Configuration, learners_max: int) -> None:
        self.voters = set(now.voters)
        self.learners = set(now.learners)
        self.peers = {peer.id: peer for peer in now.peers}
        self.removed = set(now.removed)
        self.learners_max = learners_max

    def apply(self, change: MemberChange) -> None:
        if not isinstance(change, AddMember):
            self._check_member(change.node_id)
        match change:
            case AddMember():
                self._add(change)
            case RemoveMember(node):
                self.voters.discard(node)
                self.learners.discard(node)
                self.peers.pop(node, None)
                self.removed.add(node)
            case PromoteMember(node):
                if node in self.voters:
                    raise errors.NotLearner(f"{node!r} is a voter; only a learner can be promoted")
                self.learners.remove(node)
                self.voters.add(node)
            case UpdateMember(node, address, context):
                self._check_address(address, node)
                if context is None:
                    context = self.peers[node].context if node in self.peers else b""
                self.peers[node] = Peer(node, address, context)

    def _add(self, change: AddMember) -> None:
        node = change.node_id
        if node in self.removed:
            raise errors.MemberWasRemoved(
                f"{node!r} was removed from this group, and ids are never used again; add the "
                "member under a new one"
            )
        if node in self.voters or node in self.learners:
            at = f", reached at {self.peers[node].address}" if node in self.peers else ""
            raise errors.MemberExists(
                f"{node!r} is a member already{at}; update its address, or use another name"
            )
        self._check_address(change.address, node)
        if len(self.voters) + len(self.learners) >= MEMBERS_MAX:
            raise errors.ChangeRefused(f"a group has at most {MEMBERS_MAX} members; remove one")
        if change.learner and len(self.learners) >= self.learners_max:
            raise errors.TooManyLearners(
                f"the group has {len(self.learners)} learners, and at most "
                f"{self.learners_max} are allowed; promote or remove one first"
            )
        (self.learners if change.learner else self.voters).add(node)
        self.peers[node] = Peer(node, change.address, change.context)

    def _check_member(self, node: NodeId) -> None:
        if node in self.voters or node in self.learners:
            return
        if node in self.removed:
            raise errors.MemberWasRemoved(
                f"{node!r} was removed from this group before; nothing was changed"
            )
        raise errors.UnknownMember(f"{node!r} is not a member of this group")

    def _check_address(self, address: str, node: NodeId) -> None:
        for peer in self.peers.values():
            if address and peer.address == address and peer.id != node:
                raise errors.AddressTaken(f"{address} is the address of member {peer.id!r}")


def next_configuration(state: RaftState, changes: Sequence[MemberChange]) -> Configuration:
    """Return the configuration that these steps lead to.

    Raises:
        ChangeRefused: and its subclasses, as ``Engine.change_membership`` lists them.
        ChangeUnderWay: the leader is new and does not know yet which members are active, or the
            change would depend on a member that is slow or needs a snapshot.
    """
    if not changes:
        raise errors.ChangeRefused("a change of members needs at least one step")
    now = state.configuration
    draft = _Draft(now, state.config.learners_max)
    for change in changes:
        draft.apply(change)
    if not draft.voters:
        raise errors.NotEnoughStarted("a group needs a voter; this would remove the last one")
    for change in changes:
        if isinstance(change, PromoteMember):
            _check_ready(state, change.node_id)
    if state.config.strict_reconfig_check:
        _check_safe(state, now, draft)
    return now.change(draft.voters, draft.learners, draft.peers.values())


def _check_ready(state: RaftState, node: NodeId) -> None:
    """Refuse to promote a learner that would delay commits until it has caught up."""
    progress = state.progress.get(node)
    if progress is not None and progress.is_recovering(state.now_ticks):
        raise errors.LearnerNotReady(f"{node!r} is being rebuilt; it can be promoted afterwards")
    reached = progress.match_index if progress is not None else 0
    if reached * 100 < state.log.last_index * READY_PERCENT:
        raise errors.LearnerNotReady(
            f"{node!r} has the log up to {reached} of {state.log.last_index}; it can be promoted "
            f"once it has {READY_PERCENT} % of it"
        )
    if not state.keeps_up(node):
        raise errors.LearnerNotReady(f"{node!r} can be promoted once it has caught up with the log")


def _check_safe(state: RaftState, now: Configuration, draft: _Draft) -> None:
    """Refuse a change after which too few voters would be active (``strict-reconfig-check``)."""
    before = set(now.voters)
    joins = draft.voters - before
    added = (draft.voters | draft.learners) - before - set(now.learners)
    leaves = before - draft.voters
    if not (added or joins or leaves):
        return
    timeout = state.config.election_timeout_ticks
    started = {node for node, each in state.progress.items() if each.active_tick is not None}
    started.add(state.node_id)
    silent = before - started - leaves
    if silent and state.now_ticks - state.leader_since < timeout:
        raise errors.ChangeUnderWay(f"this new leader has no response from {_names(silent)} yet")
    majority = quorum_size(len(draft.voters))
    grows_from_one = len(before) == 1 and len(draft.voters) == 2 and before <= started
    if (joins or leaves) and len(draft.voters & started) < majority and not grows_from_one:
        raise errors.NotEnoughStarted(
            f"{len(draft.voters & started)} of the {len(draft.voters)} voters that the group would "
            f"have are known to have started, and it would need {majority}: "
            f"start {_names(draft.voters - started)} first, or remove it"
        )
    available = available_members(state)
    # A learner can take the place of a lost voter in one change, as it could in two.
    counted = before if joins else before - (leaves - available)
    if added and len(counted) > 1 and not is_quorum(len(counted & available), len(counted) + 1):
        raise errors.GroupUnhealthy(
            f"{_names(counted - available)} cannot be reached or is being rebuilt; restart or "
            "remove it before adding a member"
        )
    if (joins or leaves & available) and not grows_from_one:
        _check_majority(state, draft.voters)


def answering_peers(state: RaftState) -> set[NodeId]:
    """Return the members that have answered a leader within the last election timeout."""
    since_tick = state.now_ticks - state.config.election_timeout_ticks
    return {
        node
        for node, progress in state.progress.items()
        if progress.active_tick is not None and progress.active_tick >= since_tick
    }


def available_members(state: RaftState) -> set[NodeId]:
    """Return the members on which a leader can rely: they answer, may vote and have their state."""
    available = {
        node
        for node in answering_peers(state)
        if not state.progress[node].is_recovering(state.now_ticks)
    }
    return available if state.recovering else available | {state.node_id}


def expect_rebuild(state: RaftState, peer: NodeId) -> None:
    """Count a member as unavailable from now on, because it is about to discard its state."""
    if peer in state.progress:
        ticks = REBUILD_ELECTION_TIMEOUTS * state.config.election_timeout_ticks
        state.progress[peer].rebuild_until = state.now_ticks + ticks


def _check_majority(state: RaftState, voters: set[NodeId]) -> None:
    """Raise an error unless a majority of these voters is available, and keeps up with the log.

    A change must not depend on a snapshot. A leader that is paused at a failed command can send
    none before the members' votes are committed, and those would need the new majority.
    """
    missing = voters - available_members(state)
    if not is_quorum(len(voters - missing), len(voters)):
        raise errors.GroupUnhealthy(
            f"too few of the voters {_names(voters)} could be reached after this change: "
            f"{_names(missing)} did not respond or is being rebuilt. Wait, or follow the remedy "
            "in the status"
        )
    followers = (voters - missing) & state.progress.keys()
    base_index = state.log.snapshot.index
    behind = {node for node in followers if state.progress[node].match_index < base_index}
    behind |= {node for node in voters - missing if not state.keeps_up(node)}
    if not is_quorum(len(voters - missing - behind), len(voters)):
        raise errors.ChangeUnderWay(
            f"{_names(behind)} has not caught up with the leader's log, and the group could not "
            "commit without it after this change. Wait, or follow the remedy in the status"
        )


def _names(nodes: set[NodeId]) -> str:
    return ", ".join(sorted(nodes))
