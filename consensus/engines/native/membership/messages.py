"""Changes of members as they are sent to the leader, and the errors in its responses."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from consensus import errors
from consensus.errors import ChangeRefused, ChangeUnderWay, ConsensusError, NotLeader
from consensus.transport import wire_pb2 as wire
from consensus.types import AddMember, MemberChange, PromoteMember, RemoveMember, UpdateMember

ERRORS: Final[dict[wire.ErrorKind, type[ChangeRefused | ChangeUnderWay]]] = {
    wire.CHANGE_UNDER_WAY: ChangeUnderWay,
    wire.CHANGE_REFUSED: ChangeRefused,
    wire.MEMBER_EXISTS: errors.MemberExists,
    wire.ADDRESS_TAKEN: errors.AddressTaken,
    wire.UNKNOWN_MEMBER: errors.UnknownMember,
    wire.MEMBER_WAS_REMOVED: errors.MemberWasRemoved,
    wire.NOT_LEARNER: errors.NotLearner,
    wire.LEARNER_NOT_READY: errors.LearnerNotReady,
    wire.TOO_MANY_LEARNERS: errors.TooManyLearners,
    wire.NOT_ENOUGH_STARTED: errors.NotEnoughStarted,
    wire.GROUP_UNHEALTHY: errors.GroupUnhealthy,
}
_KINDS: Final = {error: kind for kind, error in ERRORS.items()}


def encode_step(change: MemberChange) -> wire.MemberStep:
    """Return one step of a change as a message."""
    step = wire.MemberStep(member=change.node_id)
    match change:
        case AddMember(_, address, learner, context):
            step.kind = wire.MemberStep.ADD
            step.address, step.learner, step.context = address, learner, context
        case RemoveMember():
            step.kind = wire.MemberStep.REMOVE
        case PromoteMember():
            step.kind = wire.MemberStep.PROMOTE
        case UpdateMember(_, address, new_context):
            step.kind = wire.MemberStep.UPDATE
            step.address = address
            if new_context is not None:
                step.context = new_context
    return step


def decode_steps(steps: Iterable[wire.MemberStep]) -> list[MemberChange]:
    """Return the steps of a change; raise ``ChangeRefused`` for those of a newer release."""
    changes: list[MemberChange] = []
    for step in steps:
        match step.kind:
            case wire.MemberStep.ADD:
                changes.append(AddMember(step.member, step.address, step.learner, step.context))
            case wire.MemberStep.REMOVE:
                changes.append(RemoveMember(step.member))
            case wire.MemberStep.PROMOTE:
                changes.append(PromoteMember(step.member))
            case wire.MemberStep.UPDATE:
                context = step.context if step.HasField("context") else None
                changes.append(UpdateMember(step.member, step.address, context))
            case other:
                raise ChangeRefused(f"the leader does not know changes of kind {other}")
    return changes


def set_error(response: wire.ChangeMembersResponse, error: ConsensusError) -> None:
    """Write the reason why a change was refused into the leader's response."""
    kind = wire.CHANGE_REFUSED
    if isinstance(error, NotLeader):
        kind = wire.NOT_LEADER
    elif isinstance(error, ChangeRefused | ChangeUnderWay):
        kind = _KINDS.get(type(error), kind)
    response.kind = kind
    response.text = str(error)


def error_of(response: wire.ChangeMembersResponse) -> ConsensusError | None:
    """Return the error in a leader's response; None if the change was appended."""
    if not response.HasField("kind"):
        return None
    if response.kind == wire.NOT_LEADER:
        return NotLeader(None, response.text)
    return ERRORS.get(response.kind, ChangeRefused)(response.text)
