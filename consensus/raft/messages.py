"""Log entries, and the RPCs of figures 2 and 13 of the paper as messages.

Members may receive messages late, repeated, in another order, or not at all.
"""

from __future__ import annotations

import enum
from typing import NamedTuple

import attrs

from consensus.raft.configuration import Configuration
from consensus.types import NodeId


class EntryKind(enum.IntEnum):
    """The content of a log entry."""

    COMMAND = 0
    NOOP = 1
    CONFIGURATION = 2


class LogEntry(NamedTuple):
    """An entry of the log. Named tuples are created fastest."""

    index: int  # type: ignore[assignment]
    term: int
    kind: EntryKind
    data: bytes


@attrs.frozen(slots=True)
class SnapshotMeta:
    """The last entry that a snapshot covers, and the configuration at that entry."""

    index: int
    term: int
    configuration: Configuration


@attrs.frozen(slots=True)
class Message:
    """Base of all messages. ``term`` is the sender's, unless the subclass says otherwise."""

    sender: NodeId
    receiver: NodeId
    term: int


@attrs.frozen(slots=True)
class PreVote(Message):
    """Asks for a pre-vote. ``term`` is the one that the sender would campaign in (section 9.6)."""

    last_log_index: int
    last_log_term: int


@attrs.frozen(slots=True)
class PreVoteResponse(Message):
    """Answers ``PreVote``. If granted, ``term`` repeats the request's."""

    granted: bool


@attrs.frozen(slots=True)
class RequestVote(Message):
    """Asks for a vote. ``transfer``: the leader asked the sender to campaign (section 3.10)."""

    last_log_index: int
    last_log_term: int
    transfer: bool = False


@attrs.frozen(slots=True)
class RequestVoteResponse(Message):
    """Answers ``RequestVote``."""

    granted: bool


@attrs.frozen(slots=True)
class AppendEntries(Message):
    """Replicates log entries. ``quiet``: the receiver answers only if the logs do not match."""

    prev_log_index: int
    prev_log_term: int
    entries: tuple[LogEntry, ...]
    leader_commit: int
    quiet: bool = False


@attrs.frozen(slots=True)
class AppendEntriesResponse(Message):
    """Answers ``AppendEntries`` and ``InstallSnapshot``.

    On success, the logs match up to ``match_index``. On failure, ``rejected_index`` is the
    request's ``prev_log_index``, and ``conflict_index`` the follower's greatest index up to there
    whose term, ``conflict_term``, is not above the leader's.
    """

    success: bool
    match_index: int = 0
    rejected_index: int = 0
    conflict_index: int = 0
    conflict_term: int = 0


@attrs.frozen(slots=True)
class Heartbeat(Message):
    """Asserts leadership. ``round`` numbers the heartbeats of a term, for reads."""

    leader_commit: int
    round: int


@attrs.frozen(slots=True)
class HeartbeatResponse(Message):
    """Answers the heartbeat of the same ``round``.

    See ``RaftState.recovering`` and ``RaftState.offered_priority``.
    """

    round: int
    recovering: bool = False
    priority: int = 0


@attrs.frozen(slots=True)
class InstallSnapshot(Message):
    """Announces a snapshot. The driver transfers its data separately, in chunks."""

    snapshot: SnapshotMeta


@attrs.frozen(slots=True)
class RequestState(Message):
    """Asks the leader's driver for a snapshot that includes the command ``command_index``."""

    command_index: int


@attrs.frozen(slots=True)
class TimeoutNow(Message):
    """Asks the receiver to campaign at once: a leadership transfer (section 3.10).

    ``automatic``: no operator has asked for it.
    """

    automatic: bool = False


@attrs.frozen(slots=True)
class Propose(Message):
    """Forwards commands to the leader. Never sent again: the leader could append them twice."""

    request: int
    commands: tuple[bytes, ...]


@attrs.frozen(slots=True)
class ProposeRejected(Message):
    """The leader did not append the commands of this request."""

    request: int


@attrs.frozen(slots=True)
class ReadIndex(Message):
    """Asks the leader for a read index (section 6.4)."""

    request: int


@attrs.frozen(slots=True)
class ReadIndexResponse(Message):
    """The read may be served once ``index`` is applied."""

    request: int
    index: int


AnyMessage = (
    PreVote
    | PreVoteResponse
    | RequestVote
    | RequestVoteResponse
    | AppendEntries
    | AppendEntriesResponse
    | Heartbeat
    | HeartbeatResponse
    | InstallSnapshot
    | RequestState
    | TimeoutNow
    | Propose
    | ProposeRejected
    | ReadIndex
    | ReadIndexResponse
)
