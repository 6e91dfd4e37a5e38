"""Decides what follows when the leader cannot make a snapshot for another member.

A new member that replays the whole log runs old commands with its own code, and may reach another
state than the group. So that is only for a state machine that cannot make snapshots. After any
other error, including an unforeseen one in Raftyard, the member waits and the leader tries again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pickle import PicklingError
from typing import Final

from consensus.errors import ConsensusError, SnapshotFailed, StateUnavailable, StorageError
from consensus.problems import Code, Problem, advised
from consensus.runtime.logerrors import RELATED_DEPTH_MAX, loggable_summary
from consensus.statemachine import snapshot_error
from consensus.types import NodeId

_OF_THE_HOST: Final = (OSError, MemoryError, StorageError, StateUnavailable)
_UNSUPPORTED: Final = (TypeError, RecursionError, PicklingError, NotImplementedError)
"""The state has a value that cannot be stored, or the machine has no snapshots."""


def of_machine[T](items: Callable[[], Iterator[T]]) -> Iterator[T]:
    """Yield a snapshot's steps or chunks, so that their errors are not taken for the network's."""
    try:
        yield from items()
    except ConsensusError:
        raise
    except Exception as error:
        raise snapshot_error("StateMachine", error) from error


def cannot_make_snapshots(error: Exception) -> bool:
    """Return whether the machine or its state is the cause, so that waiting would not help."""
    if _errors_of_host(error) or not isinstance(error, SnapshotFailed):
        return False
    return any(isinstance(it, _UNSUPPORTED) for it in _causes(error))


def blocked_peer(leader: NodeId, peer: NodeId, error: Exception) -> Problem:
    """Return the leader's warning about an error that lasts."""
    reason = loggable_summary((_errors_of_host(error) or _causes(error))[-1])
    cause = f"{peer} cannot catch up, because {leader} cannot make a snapshot for it: {reason}"
    remedy = f"Remove the cause on {leader}, which keeps trying, or transfer the leadership"
    return advised(Code.TASK_FAILING, cause, [peer], remedy=remedy).as_warning()


def _errors_of_host(error: BaseException) -> list[BaseException]:
    return [it for it in _causes(error, with_handled=True) if isinstance(it, _OF_THE_HOST)]


def _causes(error: BaseException, *, with_handled: bool = False) -> list[BaseException]:
    """Return an error and its causes. An exception that was being handled may be unrelated."""
    causes = [error]
    while len(causes) < RELATED_DEPTH_MAX:
        if (cause := error.__cause__ or (error.__context__ if with_handled else None)) is None:
            break
        causes.append(error := cause)
    return causes
