"""Exceptions. Programs handle them by class; the message is for people.

A proposal has one of three outcomes:

- It was applied: ``Node.propose`` returns ``Applied``.
- It was not applied and never will be: ``ProposalDropped`` and its subclasses. Retry it.
- Unknown: ``OutcomeUnknown``. Read the state before a retry, or call through a proxy, which repeats
  a call safely.
"""

from __future__ import annotations


class ConsensusError(Exception):
    """Base class of this package's exceptions, except ``Refused``."""


class ProposalDropped(ConsensusError):
    """The proposal was not applied and never will be. It can be retried."""


class NotLeader(ProposalDropped):
    """There was no leader that could accept the proposal. It was not applied.

    Args:
        leader: the member that is believed to lead, or None if none is known.
        message: the text of the exception.
    """

    def __init__(self, leader: str | None = None, message: str = "") -> None:
        super().__init__(message or f"not leader (leader: {leader or 'unknown'})")
        self.leader = leader


class QueueFull(ProposalDropped):
    """The node has too many pending proposals. Nothing was sent; retry later."""


class FeatureUnavailable(ProposalDropped):
    """A member is, or may be, too old for this command. Nothing was sent; upgrade all members."""


class SwitchUnderWay(ProposalDropped):
    """The group switches its program, or the member's program has another label than the group."""


class OutcomeUnknown(ConsensusError):
    """The proposal may have been applied, or may be applied later. Only the state can tell.

    Attributes:
        committed: the command is known to be in the group's log, and only its result is unknown.
            It waits behind a long command, or is one.
    """

    committed = False


class ReadFailed(ConsensusError):
    """A linearizable read was not confirmed in time. It can be retried."""


class Unsupported(ConsensusError):
    """The engine does not have this capability (see ``Engine.capabilities``)."""


class Halted(ConsensusError):
    """The node stopped because its state machine or storage failed. The message says why."""


class Removed(Halted):
    """This member was removed from its group. Its data directory cannot be used again."""


class Stopped(ConsensusError):
    """The node was stopped by its program."""


class StorageError(ConsensusError):
    """A data directory cannot be used: locked, damaged, unreadable, or of another group."""


class IncompatibleProgram(StorageError):
    """A program cannot use the data that are stored for it. The message names the remedies.

    The data are unchanged, and the former program can still use them.
    """


class DataDamaged(StorageError):
    """Data that were synced to disk are missing or damaged. They are never repaired silently."""


class UncertainError(ConsensusError):
    """Raise it in a command, ``from`` an error that other members may not have had.

    The members compare their outcomes. If the command has failed on all of them, its caller gets
    the original error.
    """


class SnapshotFailed(ConsensusError):
    """The state machine could not be written as a snapshot. The member continues without one."""


class StateUnavailable(SnapshotFailed):
    """No snapshot can be made at the moment: the member's state is incomplete. Retry later."""


class SnapshotRefused(ConsensusError):
    """A member refused a snapshot that was sent to it. The message says why."""


class ConfigError(ConsensusError):
    """A setting is wrong. The message names the setting and valid values."""


class PermissionDenied(ConsensusError):
    """The client's credential does not allow this call or operation. Nothing was changed."""


class InvalidCommand(ConsensusError, TypeError):
    """The state machine does not accept this command. It was not logged.

    Attributes:
        reason: "unconverted-dict" after a request with ``refuse_dicts``; otherwise "".
    """

    reason = ""


class CommandTooLarge(ConsensusError, ValueError):
    """The command is longer than ``Engine.command_bytes_max``. It was not logged."""


class Refused(Exception):
    """Raise it in a command to refuse the command. The caller gets it; the members continue.

    Raise it before any change of the state. It is not a ``ConsensusError``.
    """


class CommandFailed(ConsensusError):
    """A command of the state machine raised an exception. What it changed before that remains.

    Through a proxy, the exception is also an instance of the class that the command raised. An
    atomic command has changed nothing.

    Args:
        error: name of the exception's class.
        message: message of the exception.
    """

    def __init__(self, error: str, message: str = "") -> None:
        super().__init__(f"{error}: {message}" if message else error)
        self.error = error
        self.message = message


class EventsCompacted(ConsensusError):
    """Events after this position have left the history. Read the state and subscribe again."""


class BadTransferTarget(ConsensusError):
    """Leadership can only be transferred to another voting member. Nothing was changed."""


class SwitchRefused(ConsensusError):
    """A switch of the program cannot begin, or cannot be aborted any more."""


class ChangeUnderWay(ProposalDropped):
    """Another membership change is in progress, the leader is new, or a voter lags. Retry."""


class ChangeRefused(ConsensusError):
    """The membership change is invalid or not safe now. Nothing was changed."""


class MemberExists(ChangeRefused):
    """The group already has a member with this id."""


class AddressTaken(ChangeRefused):
    """Another member has this address."""


class UnknownMember(ChangeRefused):
    """The group has no member with this id."""


class MemberWasRemoved(UnknownMember):
    """The member with this id was removed from the group. Ids cannot be used again."""


class NotLearner(ChangeRefused):
    """The member to promote already votes."""


class LearnerNotReady(ChangeRefused):
    """The learner's log is too far behind the leader's. Retry when it has caught up."""


class TooManyLearners(ChangeRefused):
    """The group has the maximum number of learners."""


class NotEnoughStarted(ChangeRefused):
    """Too few voters of the new configuration have ever connected to the leader."""


class GroupUnhealthy(ChangeRefused):
    """Some voters are unreachable now, and the change could cost the group its majority."""
