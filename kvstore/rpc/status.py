"""Maps errors of the Raft framework to the statuses of etcd.

A client must know whether a write was certainly not applied, or may have been applied. etcd has no
codes for that, but its clients treat these messages correctly: they repeat a read after every
UNAVAILABLE, but not a write after one of these.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from consensus import errors
from consensus.runtime.logs import get_logger
from kvstore import errors as etcd
from kvstore.errors import Code, EtcdError, Status

log = get_logger(__name__)

StatusOf = Callable[[BaseException], Status | None]
"""Returns the status for an expected error, and None for others."""

INTERNAL_ERROR: Final = Status(
    Code.UNKNOWN, "internal server error; the server's log has the details"
)
STATUSES: Final[tuple[tuple[type[Exception], Status], ...]] = (
    (errors.CommandTooLarge, etcd.REQUEST_TOO_LARGE),
    (errors.QueueFull, etcd.TOO_MANY_REQUESTS),
    (errors.NotLeader, etcd.NO_LEADER),
    (errors.FeatureUnavailable, etcd.NOT_CAPABLE),
    (errors.ProposalDropped, etcd.LEADER_CHANGED),
    (errors.OutcomeUnknown, etcd.TIMEOUT),
    (errors.ReadFailed, etcd.TIMEOUT),
    (errors.Halted, etcd.SERVER_STOPPED),
    (errors.Stopped, etcd.SERVER_STOPPED),
    (errors.DataDamaged, etcd.SERVER_STOPPED),
    (errors.BadTransferTarget, etcd.BAD_LEADER_TRANSFEREE),
    (errors.AddressTaken, etcd.PEER_URL_EXISTS),
    (errors.UnknownMember, etcd.MEMBER_NOT_FOUND),
    (errors.NotLearner, etcd.MEMBER_NOT_LEARNER),
    (
        errors.LearnerNotReady,
        etcd.LEARNER_NOT_READY,
    ),
    (errors.TooManyLearners, etcd.TOO_MANY_LEARNERS),
    (errors.NotEnoughStarted, etcd.MEMBER_NOT_ENOUGH_STARTED),
    (errors.GroupUnhealthy, etcd.UNHEALTHY_CLUSTER),
)
"""Subclasses are before their base classes, because the first match counts."""


def status_of(error: BaseException) -> Status | None:
    """Return the status for an error of the framework, or None for other errors."""
    for kind, status in STATUSES:
        if isinstance(error, kind):
            return status
    if isinstance(error, errors.ChangeRefused):
        return Status(Code.INVALID_ARGUMENT, f"etcdserver: {error}")
    if isinstance(error, errors.Unsupported):
        return Status(Code.UNIMPLEMENTED, f"etcdserver: {error}")
    return None


def handler_status(error: Exception, path: str, status_of: StatusOf) -> Status:
    """Return the status for an error that a handler has raised, and log it if it is unexpected."""
    if isinstance(error, EtcdError):
        return error.status
    status = status_of(error)
    if status is None:
        log.error("unexpected error in a call", call=path, exc_info=error)
        return INTERNAL_ERROR
    return status
