"""Membership changes of a replica: waits through temporary refusals, and explains the others."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Final

from consensus import errors
from consensus.hosting.settings import check_address
from consensus.node.node import Node
from consensus.types import AddMember, Member, MemberChange, PromoteMember, RemoveMember

RETRY_S: Final = 0.05

_ADVICE: Final[dict[type[errors.ChangeRefused], str]] = {
    errors.MemberExists: "name= must be new",
    errors.MemberWasRemoved: "name= must not be that of a removed member",
    errors.UnknownMember: "members() returns the names",
    errors.AddressTaken: "pass another address=, or call replace_member()",
    errors.GroupUnhealthy: "see replace_member() and remove_member()",
    errors.NotEnoughStarted: "an added member starts with Replica(..., join=True)",
    errors.TooManyLearners: "see promote_member() and Replica(..., learners_max=)",
}


async def current_members(node: Node) -> dict[str, str]:
    """Return the address of each member by its name."""
    return {member.id: member.address for member in node.status().engine.members}


async def change(node: Node, step: MemberChange, timeout_s: float) -> None:
    """Make one change; repeat it while the leader is not ready for it."""
    loop = asyncio.get_running_loop()
    ends_s = loop.time() + timeout_s
    while True:
        try:
            return await node.change_membership([step], ends_s - loop.time())
        except (errors.ProposalDropped, errors.LearnerNotReady):
            if loop.time() + 2 * RETRY_S >= ends_s:
                raise
        except errors.ChangeRefused as error:
            if type(error) not in _ADVICE:
                raise
            raise type(error)(f"{error} ({_ADVICE[type(error)]})") from None
        except errors.Removed:
            if step == RemoveMember(node.engine.node_id):
                return None
            raise
        await asyncio.sleep(RETRY_S)


async def add(node: Node, step: AddMember, timeout_s: float) -> dict[str, str]:
    """Add a member; return all members."""
    check_address("address", step.address)
    before = node.status().engine.members
    added = Member(step.node_id, step.address)
    voters = [member.id for member in before if not member.learner]
    adding = asyncio.create_task(change(node, step, timeout_s))
    # A second voter must run before its addition commits. The only voter's log decides it already.
    while voters == [node.engine.node_id] and added not in before and not adding.done():
        await asyncio.wait([adding], timeout=RETRY_S)
        if added in node.status().engine.members:
            adding.cancel()
            return await current_members(node)
    await adding
    return await current_members(node)


async def replace(node: Node, old: str, step: AddMember, timeout_s: float) -> dict[str, str]:
    """Remove ``old``, then add a member: in this order the majority never needs a lost member."""
    check_address("address", step.address)
    await node.read_index(timeout_s)
    members = await current_members(node)
    if old == node.engine.node_id:
        raise errors.ChangeRefused(f"old={old!r} is this member: call it on another one")
    if step.node_id in (*members, old):
        raise errors.MemberExists(f"name={step.node_id!r} is in use: a new member needs a new name")
    for name, address in members.items():
        if address == step.address and name != old:
            raise errors.AddressTaken(f"address={address!r} belongs to the member {name!r}")
    try:  # changes nothing: the kind of refusal tells whether the name was used before
        await change(node, PromoteMember(step.node_id), timeout_s)
    except errors.UnknownMember as error:
        if isinstance(error, errors.MemberWasRemoved):
            raise
    with contextlib.suppress(errors.MemberWasRemoved):  # by a call that failed in its second step
        await change(node, RemoveMember(old), timeout_s)
    return await add(node, step, timeout_s)
