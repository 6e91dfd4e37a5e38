"""Exceptions. Handle them by class, because their messages are meant for people.

A proposal has one of three outcomes:

- It was applied: ``Node.propose`` returns ``Applied``.
- It was not applied and never will be: ``ProposalDropped`` and its subclasses. Retry it.
- The outcome is unknown: ``OutcomeUnknown``. Read the state before you retry, or call through a
  proxy, which retries safely.
"""

from __future__ import annotations

from functools import partial
from types import FunctionType
from typing import Any


def _reduce_exception(error: BaseException, _protocol: Any) -> Any:
    """Implement ``__reduce_ex__`` for exceptions whose constructors build the message.

    By default, ``pickle`` passes the finished message to the constructor again. This is not a base
    class, because the names of an exception's bases are part of a command's stored result.
    """
    kind, reduced = type(error), error.__reduce__()
    if kind.__reduce__ is BaseException.__reduce__ and isinstance(kind.__init__, FunctionType):
        return _Constructor(kind), *reduced[1:]
    return reduced


class _Constructor:
    """Creates an exception without ``__init__``, but only after it has been pickled.

    Members of all releases must compute the same state. So ``copy``, which commands can use, still
    calls the class. The pickle names no new function, because ``SyncObj`` sends it to old members.
    """

    def __init__(self, kind: type) -> None:
        self._kind = kind

    def __call__(self, *arguments: Any) -> Any:
        return self._kind(*arguments)

    def __reduce__(self) -> tuple[Any, ...]:
        return partial, (self._kind.__new__, self._kind)


class ConsensusError(Exception):
    """Base class of this package's exceptions, except ``Refused``."""

    __reduce_ex__ = _reduce_exception


class ProposalDropped(ConsensusError):
    """The proposal was not applied and never will be. It can be retried."""


class NotLeader(ProposalDropped):
    """There was no leader that could accept the proposal. It was not applied.

    Args:
        leader: the member that is believed to be the leader, or None if no leader is known.
        message: the error message.
    """

    def __init__(self, leader: str | None = None, message: str = "") -> None:
        super().__init__(message or f"not leader (leader: {leader or 'unknown'})")
        self.leader = leader


class QueueFull(ProposalDropped):
    """The member is overloaded. The command was not applied; retry after a delay."""


class FeatureUnavailable(ProposalDropped):
    """A member runs, or may run, a release that is too old for this command.

    Nothing was sent. Upgrade all members.
    """


class SwitchUnderWay(ProposalDropped):
    """The group is switching to another program, or this member's label is not the group's."""


class OutcomeUnknown(ConsensusError):
    """The proposal may have been applied, or may be applied later. To find out, read the state.

    Attributes:
        committed: true if the command is known to be in the group's log, so that only its result is
            unknown. This happens when the command takes a long time, or is queued behind a command
            that does.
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
    """The application has stopped the node."""


class StorageError(ConsensusError):
    """A data directory is locked, damaged or unreadable, or belongs to another group."""


class IncompatibleProgram(StorageError):
    """The program is not compatible with the stored data. The message says what you can do.

    The data has not been changed, so the previous program can still use it.
    """

    row_key: Any = None
    """If a row migration failed in ``check_release``, the key of that row. The key is stored data,
    so the message does not contain it."""


class DataDamaged(StorageError):
    """Data that was synced to disk is missing or damaged. It is never repaired silently."""


class UncertainError(ConsensusError):
    """Signals that a command hit an error that may not have occurred on the other members.

    Raise it in a command, chained with ``from`` to the original error. The members then compare
    their outcomes in a failure vote. If the command failed on all of them, the caller gets the
    original error.
    """


class SnapshotFailed(ConsensusError):
    """A snapshot could not be written. The member keeps running without the new snapshot."""


class StateUnavailable(SnapshotFailed):
    """The member cannot take a snapshot now, because its state is incomplete. Retry later."""


class SnapshotRefused(ConsensusError):
    """A member rejected a snapshot that was sent to it. The message says why."""


class ConfigError(ConsensusError):
    """A setting is invalid. The message names the setting and its valid values."""


class PermissionDenied(ConsensusError):
    """The client's credential does not allow this call or operation. Nothing was changed."""


class InvalidCommand(ConsensusError, TypeError):
    """The state machine rejected this command before it was written to the log."""


class IdempotencyKeyReused(ConsensusError):
    """The idempotency key belongs to an earlier call with another method or other arguments.

    The earlier call was applied, and this one was not. A retry must repeat the same arguments.
    """


class CommandTooLarge(ConsensusError, ValueError):
    """The command is longer than ``Engine.command_bytes_max``. It was not logged."""


class Refused(Exception):
    """Raise this exception in a command to reject the call.

    The caller receives the exception, and the members keep running. Like any exception, it undoes a
    ``MethodMachine``'s command by default. It is not a subclass of ``ConsensusError``.
    """


class UniqueViolation(Refused):
    """Two rows of a ``Table`` would have the same values in fields that are declared ``unique``.

    The message names the fields, but never their values.

    Args:
        fields: the names of these fields, such as ``("email",)``.
    """

    def __init__(self, message: str, fields: tuple[str, ...] = ()) -> None:
        super().__init__(message)
        self.fields = fields


class CommandFailed(ConsensusError):
    """A command raised an exception.

    The command's changes are undone, unless it is declared with ``atomic=False``. If you made
    the call through a proxy, this exception is also an instance of the original exception's class,
    so you can catch either.

    Args:
        error: the class name of the original exception.
        message: the message of the original exception.
    """

    def __init__(self, error: str, message: str = "") -> None:
        super().__init__(f"{error}: {message}" if message else error)
        self.error = error
        self.message = message


class EventsCompacted(ConsensusError):
    """The events after this position are no longer retained.

    Read the current state, and subscribe again.
    """


class BadTransferTarget(ConsensusError):
    """Leadership can only be transferred to another voting member. Nothing was changed."""


class SwitchRefused(ConsensusError):
    """A switch to another program cannot begin, or it is too late to abort it."""


class ChangeUnderWay(ProposalDropped):
    """The membership cannot be changed yet. Retry later.

    Another change is in progress, the leader has only just been elected, or a voter is lagging.
    """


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
    """The member cannot be promoted, because it is already a voter."""


class LearnerNotReady(ChangeRefused):
    """The learner's log is too far behind the leader's. Retry when it has caught up."""


class TooManyLearners(ChangeRefused):
    """The group has the maximum number of learners."""


class NotEnoughStarted(ChangeRefused):
    """Too few voters of the new configuration have ever connected to the leader."""


class GroupUnhealthy(ChangeRefused):
    """Some voters are unreachable, so the change could cause quorum loss."""
