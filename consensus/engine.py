"""The interface between the node and a replication engine.

An engine replicates proposals, commits them in one order on all members, and delivers them to its
host, the node. ``consensus.testing.EngineContract`` tests this contract.
"""

from __future__ import annotations

import abc
import enum
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import Final, Protocol

import attrs

from consensus import __version__
from consensus.errors import ConsensusError, SnapshotFailed, Unsupported
from consensus.runtime.releases import is_at_least
from consensus.runtime.stats import EngineStats
from consensus.statemachine import StateSnapshot, Step
from consensus.types import (
    Committed,
    EngineStatus,
    MemberChange,
    NodeId,
    Position,
    Proposal,
    ProposalId,
)

COMMAND_BYTES_MAX: Final = 16 * 1024 * 1024
"""Default limit for the length of a command. Longer ones delay heartbeats: at the default timeouts,
three members would elect another leader."""

COMMAND_BYTES_LIMIT: Final = 128 * 1024 * 1024
"""Highest limit that an engine accepts, half of what a log record or a message can hold."""

ELECTION_TIMEOUT_S: Final = 1.0
"""The default election timeout."""

REBUILD_REQUESTED: Final = "A rebuild of this member was requested."
"""The reason for a rebuild that an operator has begun without known damage."""


class Fault(enum.Flag):
    """Faults that an engine survives without the loss of an acknowledged command."""

    NONE = 0
    """The empty set of faults."""
    PROCESS_CRASH_MINORITY = enum.auto()
    """Fewer than half of the members are killed at a time. Their written data remain."""
    PROCESS_CRASH_ALL = enum.auto()
    """Any number of members are killed at once. Their written data remain."""
    POWER_LOSS = enum.auto()
    """Members are killed, and lose the writes that they have not synced to disk."""
    PARTITION = enum.auto()
    """Some members cannot reach others, in one direction or in both."""
    PAUSE = enum.auto()
    """A process or its disk stands still for some time, and then continues."""
    MESSAGE_LOSS = enum.auto()
    """Single messages between members are lost."""
    MESSAGE_DUPLICATION = enum.auto()
    """Messages between members arrive more than once."""
    MESSAGE_REORDERING = enum.auto()
    """Messages between members arrive in another order than they were sent."""
    DISK_CORRUPTION = enum.auto()
    """A member's files are damaged or truncated, while the other members have the data."""


@attrs.frozen(slots=True)
class Capabilities:
    """What an engine supports.

    Args:
        survives: the faults that lose no acknowledged command, combined with ``|``.
        replicated: each member has its own copy of the log.
        persistent: the log remains when all members stop.
        membership_change: ``change_membership`` can add, update and remove members.
        learners: members can replicate the log without a vote.
        joint_consensus: one call of ``change_membership`` can change several voters atomically.
        read_index: a linearizable read adds no entry to the log.
        leadership_transfer: ``transfer_leadership`` can hand leadership to a chosen member.
        notes: the engine's limitations, as sentences for an operator.
        state_transfer: ``request_state`` and ``match_indexes`` work, which a switch of the program
            needs. Without it, the labels of programs are ignored.
        peer_network: the engine connects its members through the options ``network``,
            ``tls_server`` and ``tls_client``, which kvstore needs for TLS, unix sockets and several
            peer URLs.
        initial_state: ``write_initial_state`` works, with which kvstore restores a snapshot.
    """

    survives: Fault
    replicated: bool = True
    persistent: bool = True
    membership_change: bool = False
    learners: bool = False
    joint_consensus: bool = False
    read_index: bool = False
    leadership_transfer: bool = False
    notes: tuple[str, ...] = ()
    state_transfer: bool = False
    peer_network: bool = False
    initial_state: bool = False


class EngineHost(Protocol):
    """What an engine calls on its host, from the event loop, one method at a time."""

    def position(self) -> Position:
        """Return the position of the state on disk (see ``StateMachine.position``)."""

    def damage(self, after_index: int) -> str:
        """Return how a state on disk that may be later than ``after_index`` was lost, or "".

        An engine then takes the state of another member if it can, and does not deliver the
        commands of the lost state again. A host may omit this method.
        """
        return ""

    def can_lead(self, index: int) -> bool:
        """Return whether the machine has applied ``index``, and nothing keeps it from going on.

        Only a member with a leader priority asks. The host of another one may omit this method.
        """
        return True

    def discard(self, reason: str) -> None:
        """Discard the state on disk, because it belongs to another log."""

    def committed(self, batch: Sequence[Committed]) -> None:
        """Apply at least one committed command. Never raises.

        Batches arrive in log order, without gaps or repetitions, beginning after the position that
        ``Engine.start`` settled or the last ``restore_steps`` reached.
        """

    def dropped(self, proposal: ProposalId, error: ConsensusError) -> None:
        """Fail a proposal that will not be committed (``ProposalDropped``), or perhaps not
        (``OutcomeUnknown``)."""

    async def between_batches(self) -> None:
        """Wait until ``snapshot`` does not block, which holds up to the caller's next await."""

    def snapshot(self) -> tuple[Position, StateSnapshot]:
        """Return a snapshot of the machine and the position of the last entry in it."""

    def restore_steps(self, position: Position, chunks: Iterable[bytes]) -> Iterator[Step]:
        """Replace the state with a snapshot, in steps. ``committed`` is not called meanwhile.

        If a step yields a future, the engine takes the next step when that is done. After
        ``Engine.request_state``, ``position`` may be one that the host has reached before; when the
        steps end, nothing on disk may lead a restart back to the replaced state.
        """

    async def answer(self, request: bytes) -> bytes:
        """Answer another member's ``ask_leader``, after the engine has confirmed the leadership."""

    def halt(self, reason: str) -> None:
        """Stop, because the engine cannot continue safely."""

    def removed(self, reason: str) -> None:
        """Stop, because a committed change removed this member from its group."""

    def is_halted(self) -> bool:
        """Return whether the host has stopped. The engine must then leave the group at once."""


class Engine(abc.ABC):
    """One member of a replicated log.

    For each proposal p, the host of this member receives exactly one of these: ``committed`` with
    p, or ``dropped`` with its id. After ``dropped`` with ``OutcomeUnknown``, p may still be
    committed, and the host ignores it then.
    """

    data_directory: Path | None = None
    """Directory of the log and the snapshots; None if the engine keeps them in memory."""

    forced_term: int = 0
    """The first term after this member's last restore or forced new cluster; 0 if it had none."""

    @property
    @abc.abstractmethod
    def capabilities(self) -> Capabilities:
        """What this engine supports."""

    @property
    @abc.abstractmethod
    def node_id(self) -> NodeId:
        """Name of this member."""

    @property
    def command_bytes_max(self) -> int:
        """Length of the longest command; ``Node.propose`` refuses longer ones."""
        return COMMAND_BYTES_MAX

    @property
    def election_timeout_s(self) -> float:
        """The shortest election timeout. A round trip between members takes less time."""
        return ELECTION_TIMEOUT_S

    def scaled_timeout_s(self, default_s: float) -> float:
        """Return the timeout for an exchange with other members that has no caller's timeout.

        Args:
            default_s: the timeout that suits the default election timeout. It grows in proportion
                to a longer election timeout, and is never shortened.
        """
        return default_s * max(1.0, self.election_timeout_s / ELECTION_TIMEOUT_S)

    @abc.abstractmethod
    async def start(self, host: EngineHost) -> None:
        """Open the log, settle the position of the host's machine, and join the group.

        If the log has an entry with the index and term of the host's position, delivery begins
        after it. Otherwise, or if the position is of another group, the engine calls
        ``host.discard`` and delivers the whole snapshot and log.

        Raises:
            StorageError: the data directory is locked, damaged or belongs to another group.
            ConfigError: an address cannot be bound, or settings contradict each other.
        """

    @abc.abstractmethod
    async def stop(self) -> None:
        """Leave the group. Safe to call twice, and after a failed start."""

    @abc.abstractmethod
    def propose(self, proposals: Sequence[Proposal]) -> None:
        """Replicate proposals in order. Returns at once; the host receives the outcomes.

        Called at most once in each iteration of the event loop, so that the engine can write and
        sync all proposals together.
        """

    @abc.abstractmethod
    async def read_index(self, timeout_s: float) -> int:
        """Return an index that covers every write acknowledged before the call.

        Raises:
            ReadFailed: no quorum confirmed it within ``timeout_s`` seconds.
        """

    @abc.abstractmethod
    async def ask_leader(self, request: bytes, timeout_s: float) -> bytes:
        """Return the answer of the leader's host, given after it has confirmed its leadership.

        Raises:
            NotLeader: no leader is known, or the member that was asked no longer leads.
            ReadFailed: no answer within ``timeout_s`` seconds.
        """

    @abc.abstractmethod
    def status(self) -> EngineStatus:
        """Return what this member knows about its group."""

    @abc.abstractmethod
    def watch_status(self) -> AsyncIterator[EngineStatus]:
        """Yield the status now and after each change of term, role, leader or members."""

    def supports_tagged_values(self) -> bool:
        """Return True. All members read tagged values, so an engine need not override this."""
        return True

    def peer_releases(self) -> Mapping[NodeId, str] | None:
        """Return the Raftyard release of each peer at its latest connection to this member.

        Peers that have not connected since this member started are absent. Engines that cannot
        know the releases return None.
        """
        return None

    def require_release(self, release: str) -> None:
        """Refuse the connections of members with an earlier release of Raftyard, such as "0.4".

        The node calls it when its group has activated that release. The default does nothing.
        """
        return

    def all_members_run(self, release: str) -> bool:
        """Return whether every member is known to run this Raftyard release or a later one.

        Example: ``engine.all_members_run("0.3.0")``. The engine must have started.
        """
        if self.data_directory is None:  # all members are in this process
            return is_at_least(__version__, release)
        known = {**(self.peer_releases() or {}), self.node_id: __version__}
        return all(is_at_least(known.get(each.id, ""), release) for each in self.status().members)

    @cached_property
    def transfer_control(self) -> TransferControl:
        """The optional hooks for state transfers. Assign or return a subclass to implement them."""
        return TransferControl(self)

    def match_indexes(self) -> Mapping[NodeId, int] | None:
        """Return how far the log of each available member matches that of this leader.

        A member is not available while it is disconnected or being rebuilt. The leader's own value
        is its commit index. The result is empty if this member does not lead, and None if the
        engine cannot know it. The indexes are comparable only with each other.
        """
        return None

    def expect_rebuild(self, member: NodeId) -> None:
        """Tell this leader that a member will ``distrust`` its state, and so is not available."""

    @property
    def has_state(self) -> bool:
        """Whether the machine has a state of the group, however old.

        It is False for a member that has not received anything from its group yet, and for one
        whose state was discarded and has not been replaced. Such a member must answer no read.
        """
        return True

    def stats(self) -> EngineStats:
        """Return the engine's counters since its start."""
        return EngineStats()

    def compact(self) -> None:
        """Request a snapshot and log compaction. Returns at once; the engine may ignore it."""

    async def save_snapshot(self) -> None:
        """Return when the next start will begin with the state that the host has applied so far.

        The log keeps the entries that a member needs which is slightly behind.

        Raises:
            SnapshotFailed: the machine or the disk failed, or the engine does not run.
        """
        raise SnapshotFailed(f"{type(self).__name__} cannot save a snapshot on request")

    def logged_after(self, index: int) -> Iterable[Committed] | None:
        """Return the batches of this member's log that have the commands after ``index``.

        The last batches may be uncommitted. Any thread may iterate over the result. The result is
        None if the engine does not have these commands in memory.
        """
        return None

    def members_since(self, index: int) -> set[NodeId]:
        """Return the members that may have applied a command that this member has not applied.

        An engine that knows them includes the members that were removed after that command.
        """
        return {member.id for member in self.status().members}

    def was_removed_unconnected(self, member: NodeId) -> bool:
        """Return True only if a member was removed for good, and never connected to this member."""
        return False

    def set_machine_stalled(self, stalled: bool) -> None:
        """Report whether the machine's own disk is stalled, so that another member should lead."""

    def elect_early(self) -> None:
        """Wait for no election timeout after this start, because the other members restart too.

        This is a hint for a member that starts during a switch. It may be repeated or late.
        """

    def distrust(self, reason: str) -> None:
        """Record on disk that the machine's state is damaged.

        The next start discards the state, and obtains the leader's as ``request_state`` does. The
        node must stop at once.

        Raises:
            Unsupported: the engine cannot rebuild the state, or no other member has it.
            StorageError: the record cannot be written.
        """
        raise Unsupported(f"{type(self).__name__} cannot rebuild a machine from other members")

    def write_initial_state(self, chunks: Iterable[bytes]) -> None:
        """Create the durable log of a new group that begins with a snapshot of the machine.

        It is called for each founding member with the same chunks, on an engine that is never
        started, and it may block. The data directory is empty, and is moved afterwards.

        Raises:
            Unsupported: the engine has no ``initial_state``.
        """
        raise Unsupported(f"{type(self).__name__} cannot begin with a snapshot")

    async def request_state(self, index: int) -> None:
        """Replace the machine's state with the leader's, and return when that is done.

        The member keeps its log and its vote. If it leads, it first transfers the leadership. The
        engine asks for a snapshot that includes the command ``index`` and all commands delivered
        before the call, until it receives one or the call is cancelled. It delivers commands
        meanwhile. It then stores the snapshot, calls ``host.restore_steps``, and delivers the
        commands after the snapshot, also those that it has delivered before.

        Raises:
            Unsupported: the engine cannot do this, or the group has no other voter.
            Stopped: the engine has stopped.
        """
        raise Unsupported(f"{type(self).__name__} cannot obtain the state of another member")

    async def change_membership(self, changes: Sequence[MemberChange], timeout_s: float) -> None:
        """Change the members of the group, all changes or none; see ``Node.change_membership``.

        The leader applies ``changes`` in order to the configuration in force there. Changes of more
        than one voter use joint consensus, so concurrent changes do not undo each other. The engine
        retries a change that was certainly not made until ``timeout_s`` seconds have passed.

        On return the new configuration is committed and everything up to it is applied here. One
        exception: if a single voter adds a second one, the call returns before the second has
        started, because the two can commit nothing without it.

        A learner can be promoted when it has 90 % of the leader's log.

        Raises:
            Unsupported: the engine has no ``membership_change``.
            MemberExists, AddressTaken, UnknownMember, MemberWasRemoved, NotLearner,
            LearnerNotReady, TooManyLearners, NotEnoughStarted, GroupUnhealthy: the change is not
                possible in the current configuration; nothing was changed.
            ChangeRefused: the changes are empty or malformed; nothing was changed.
            ChangeUnderWay: another change, or a voter's snapshot, did not finish in time; nothing
                was changed.
            NotLeader: there was no leader in time; nothing was changed.
            Removed: the change removed this member.
            OutcomeUnknown: the change may have been made, or may be made later.
        """
        raise Unsupported(f"{type(self).__name__} cannot change its members")

    async def transfer_leadership(self, target: NodeId, timeout_s: float) -> None:
        """Transfer the leadership to ``target`` and return when it leads.

        Raises:
            Unsupported: the engine has no ``leadership_transfer``.
            NotLeader: this member does not lead.
            BadTransferTarget: ``target`` is not another voter.
            ProposalDropped: ``target`` did not take over within ``timeout_s`` seconds, or another
                member was elected.
        """
        raise Unsupported(f"{type(self).__name__} cannot transfer leadership")

    async def transfer_automatically(self, target: NodeId, timeout_s: float) -> None:
        """Like ``transfer_leadership``, but no operator has asked, so priorities still apply."""
        await self.transfer_leadership(target, timeout_s)


class TransferControl:
    """Optional hooks with which a member observes and controls its engine's state transfers.

    Rollouts and the failure vote use them. Each method has a default, so a subclass overrides only
    the methods that its engine supports. The member calls them in the event loop, at the earliest
    when ``Engine.start`` has first called its host. They must not block.

    Args:
        engine: the engine that has this object as its ``transfer_control``.
    """

    def __init__(self, engine: Engine) -> None:
        self._engine = engine

    def control_sending(
        self,
        may_send: Callable[[NodeId], bool],
        commands_wait: Callable[[], bool],
        sufficient_index: Callable[[NodeId], int | None],
    ) -> None:
        """Register the callbacks for outgoing snapshots. The default ignores them.

        Args:
            may_send: call it with the receiver before taking a snapshot for it, and postpone the
                transfer while it returns False. Otherwise a member with a new program could
                replace its log with a snapshot that is missing data.
            commands_wait: returns True while a switch pauses all commands. Throttling the transfer
                would then only lengthen the pause.
            sufficient_index: returns a command index if the receiver can use any saved snapshot
                that includes this command. The engine can then send that snapshot instead of
                serializing the state again. None means that the receiver needs the current state.
        """

    def control_learners(self, accepts: Callable[[Iterable[bytes]], bool]) -> None:
        """Register a callback for the commands that learners forward. The default ignores it.

        Args:
            accepts: a leader calls it just before it appends such commands, and drops them if it
                returns False. Otherwise a learner can become the only member that has applied a
                command, and a rollout then needs the old program on a voter again.
        """

    async def wait_log_delivered(self) -> None:
        """Wait until the entries that are now in the log have been delivered or replaced.

        In a group with learners, a voter awaits this briefly at shutdown, so that its saved state
        includes the commands that it has accepted. The default returns immediately.
        """

    def received_bytes(self) -> int:
        """Return how many bytes of the incoming snapshot have arrived. The default is 0.

        The group gives up on a receiver that shows no progress for two minutes.
        """
        return 0

    def answering_members(self) -> set[NodeId]:
        """Return this leader and the members that answer it, or an empty set on other members.

        Include members that are waiting for a snapshot, or a switch treats its receivers as down.
        The default returns the members in ``Engine.match_indexes``.
        """
        return set(self._engine.match_indexes() or ())

    def has_long_log(self) -> bool:
        """Return whether the log is due for compaction. The default is False.

        A member that waits with a new program applies no commands, so it cannot take a snapshot of
        its own. It calls ``compact_with_leaders_state`` instead when this method returns True.
        """
        return False

    async def compact_with_leaders_state(self) -> None:
        """Obtain a snapshot as ``Engine.request_state`` does, and remove the log up to it.

        Raises:
            Unsupported: the engine cannot do this, which is the default.
        """
        raise Unsupported(f"{type(self._engine).__name__} cannot take the state of another member")

    def has_lost_entries(self) -> bool:
        """Return whether the log may have been missing entries at startup. The default is False.

        An engine that repairs a damaged log from other members must return True, even after the
        repair. Otherwise the failure vote concludes from the shortened log that this member has
        never applied the lost commands.
        """
        return False
