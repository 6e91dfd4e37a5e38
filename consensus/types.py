"""Records that all parts of the framework share.

Names are those of the Raft paper, figure 2. All records are immutable. Records that are created for
each command or log entry are named tuples, which are created four times as fast as attrs classes.
"""

from __future__ import annotations

import enum
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple, Protocol

import attrs

from consensus.problems import Problem

NodeId = str
"""Identifies a member. It is unique in its group and never used again for another member."""


@attrs.frozen(slots=True)
class Position:
    """The last log entry that a state machine has applied; index 0 if it has applied none.

    Machines with equal indexes have applied the same entries only if term and group are equal, too.

    Args:
        index: index of the command.
        term: term of its log entry.
        clock_ms: its timestamp, in milliseconds since the epoch.
        group_id: identifies the group whose log it is.
    """

    index: int = 0
    term: int = 0
    clock_ms: int = 0
    group_id: int = 0


class Entry(NamedTuple):
    """A committed command, as ``StateMachine.apply`` receives it.

    Args:
        term: term of its log entry.
        index: grows by one with each command of the group, equal on all members.
        clock_ms: when it was proposed, in milliseconds since the epoch. It never decreases in the
            log and does not jump with the wall clock (see ``consensus.runtime.clock``). It is the
            only clock that a state machine may read.
        command: the bytes that were proposed.
    """

    term: int
    index: int  # type: ignore[assignment]
    clock_ms: int
    command: bytes


class Applied(NamedTuple):
    """The outcome of a proposal that was committed and applied on this member.

    Args:
        term: term of its log entry.
        index: index of the command.
        result: what ``StateMachine.apply`` returned.
    """

    term: int
    index: int  # type: ignore[assignment]
    result: Any


class ProposalId(NamedTuple):
    """Identifies a proposal.

    Args:
        member: 64-bit hash of the proposing member's name.
        incarnation: 64-bit random number, new at each start of that member.
        sequence: 1, 2, 3, ... within the incarnation.
    """

    member: int
    incarnation: int
    sequence: int


class Proposal(NamedTuple):
    """A command to replicate.

    Args:
        id: identifies the proposal when the engine reports it as committed or dropped.
        clock_ms: the proposer's time, in milliseconds since the epoch.
        command: the bytes for the state machine. The engine does not interpret them.
    """

    id: ProposalId
    clock_ms: int
    command: bytes


class Committed(NamedTuple):
    """Consecutive committed commands of one proposer, at least one.

    The fields are columns, because one record for each command would cost more than all other work
    for the command (docs/project/decisions/0016-batching.md).

    Args:
        term: term of the log entry.
        index: index of the first command; the others follow without gaps.
        member, incarnation: see ``ProposalId``.
        sequences: the ``sequence`` of each ``ProposalId``.
        clocks_ms: the ``clock_ms`` of each ``Proposal``.
        commands: the ``command`` of each ``Proposal``.
    """

    term: int
    index: int  # type: ignore[assignment]
    member: int
    incarnation: int
    sequences: Sequence[int]
    clocks_ms: Sequence[int]
    commands: Sequence[bytes]

    @classmethod
    def of(cls, term: int, index: int, proposals: Sequence[Proposal]) -> Committed:
        """Return proposals of one member as committed from ``index`` on."""
        (member, incarnation, _), _, _ = proposals[0]
        ids, clocks_ms, commands = zip(*proposals, strict=True)
        sequences = [sequence for _, _, sequence in ids]
        return cls(term, index, member, incarnation, sequences, clocks_ms, commands)

    @property
    def last_index(self) -> int:
        """Index of the last command."""
        return self.index + len(self.commands) - 1

    def up_to(self, index: int) -> Committed:
        """Return the commands up to ``index``, which must be one of these."""
        return self._slice(0, index + 1 - self.index)

    def after(self, index: int) -> Committed:
        """Return the commands after ``index``, which must be less than ``last_index``."""
        return self._slice(max(0, index + 1 - self.index), len(self.commands))

    def _slice(self, start: int, stop: int) -> Committed:
        return self._replace(
            index=self.index + start,
            sequences=self.sequences[start:stop],
            clocks_ms=self.clocks_ms[start:stop],
            commands=self.commands[start:stop],
        )


class Role(enum.Enum):
    """A member's role in its term (paper, section 5.1; thesis, section 9.6 for pre-candidates)."""

    FOLLOWER = "follower"
    """Accepts the entries of a leader, or waits for a leader."""
    PRE_CANDIDATE = "pre_candidate"
    """Asks whether it could win an election, before it increases its term."""
    CANDIDATE = "candidate"
    """Has increased its term, and asks for votes."""
    LEADER = "leader"
    """Has won the election of its term, and appends commands to the log."""


class Consistency(enum.Enum):
    """Consistency of a query.

    ``LINEARIZABLE`` includes every write acknowledged before the query began, on any member.
    ``SERIALIZABLE`` answers from this member's state at once, which may be behind.
    """

    LINEARIZABLE = "linearizable"
    SERIALIZABLE = "serializable"


class Caller(Protocol):
    """Runs commands and queries of a state machine: a ``Node``, a ``Client`` or a ``Session``."""

    async def propose(self, command: bytes, timeout_s: float = ...) -> Applied:
        """Replicate a command and return its result."""

    async def query(
        self, request: Any, consistency: Consistency = ..., timeout_s: float = ...
    ) -> Any:
        """Return the answer to a read-only request."""


@attrs.frozen(slots=True)
class Member:
    """A member of a group in the replicated configuration.

    Args:
        id: the member.
        address: where the other members reach it, "host:port".
        learner: whether it replicates the log without a vote.
        context: data of the program that uses the framework.
    """

    id: NodeId
    address: str
    learner: bool = False
    context: bytes = b""


@attrs.frozen(slots=True)
class AddMember:
    """Add a member, as a voter or as a learner that can be promoted later.

    Args:
        node_id: the id of the new member, which no member of the group has had before.
        address: where the other members reach it, "host:port".
        learner: whether it replicates the log without a vote, until ``PromoteMember``.
        context: data of the program, which every member can read in ``Member.context``.
    """

    node_id: NodeId
    address: str
    learner: bool = False
    context: bytes = b""


@attrs.frozen(slots=True)
class RemoveMember:
    """Remove the member ``node_id``. Its id can never be added to the group again."""

    node_id: NodeId


@attrs.frozen(slots=True)
class PromoteMember:
    """Give the learner ``node_id`` a vote."""

    node_id: NodeId


@attrs.frozen(slots=True)
class UpdateMember:
    """Change a member's address or context.

    Args:
        node_id: the id of the member.
        address: where the other members reach it from now on, "host:port".
        context: replaces ``Member.context``; None keeps it.
    """

    node_id: NodeId
    address: str
    context: bytes | None = None


MemberChange = AddMember | RemoveMember | PromoteMember | UpdateMember
"""One change of a group's members, for ``change_membership``."""


@attrs.frozen(slots=True)
class EngineStatus:
    """What an engine knows about its group.

    Args:
        node_id: this member.
        role: its role.
        term: its term.
        leader: the current leader, or None if none is known.
        commit_index: index of the last committed command.
        log_index: index of the last command in this member's log, at least ``commit_index``. An
            engine that does not follow it must know it at its start.
        members: the configuration in force, which may not be committed yet.
        has_quorum: whether this member is connected to a majority.
        feature_level: lowest level that any member has declared (see ``Node.propose``). Members
            that have not been connected yet count as the oldest release that may run in the group.
        details: further values of this engine.
        log_term: term of the last entry in this member's log; 0 if the engine does not tell it.
    """

    node_id: NodeId
    role: Role
    term: int
    leader: NodeId | None
    commit_index: int
    log_index: int
    members: tuple[Member, ...]
    has_quorum: bool
    feature_level: int = 0
    details: Mapping[str, Any] = attrs.field(factory=dict)
    log_term: int = 0


@attrs.frozen(slots=True)
class MachineVersion:
    """The versions of a machine on one member.

    Args:
        active: the version that the group has activated, as far as the member has applied the log.
        declared: the version of the member's class.
    """

    active: int
    declared: int


def as_problems(texts: Sequence[str]) -> tuple[Problem, ...]:
    """Convert plain texts, such as those of a machine, so that each problem has a code."""
    return tuple(map(Problem.of, texts))


@attrs.frozen(slots=True)
class NodeStatus:
    """The status of a node.

    Args:
        engine: what its engine knows about the group.
        applied_index: index of the last command that the machine has applied.
        applied_term: term of that command.
        pending_proposals: proposals whose callers wait.
        halted: why the node applies no further commands; empty for a healthy node.
        removed: whether it halted because the member was removed from its group.
        problems: what needs attention although the node runs, such as a state that differs from
            that of other members or cannot be stored.
        paused_index: index of the command at which the node is paused, or 0. ``problems`` says why.
        versions: the versions of each method machine, by its name.
    """

    engine: EngineStatus
    applied_index: int
    applied_term: int
    pending_proposals: int
    halted: str = ""
    removed: bool = False
    problems: tuple[Problem, ...] = attrs.field(default=(), converter=as_problems)
    paused_index: int = 0
    versions: Mapping[str, MachineVersion] = attrs.field(factory=dict, hash=False)
