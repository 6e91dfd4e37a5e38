"""Operations that any member can begin, but that the leader decides."""

from __future__ import annotations

import asyncio
import contextlib
import json
import time
from collections.abc import Callable
from typing import Final

from consensus import errors
from consensus.deployment.switch import rules
from consensus.hosting.status.idle import WATCH_REQUEST
from consensus.hosting.status.reporter import REQUEST, Reporter
from consensus.member.node import Node
from consensus.node.voters import CATCH_UP_S, current_voters, voters_of
from consensus.quorum import is_quorum
from consensus.runtime.logs import get_logger
from consensus.runtime.timeouts import CHANGE_TIMEOUT_S
from consensus.services.reports.standing import without_distrusted

log = get_logger(__name__)

PREFIX: Final = b"host "
POLL_S: Final = 0.02
ATTEMPT_S: Final = 2.0
APPLY_S: Final = 1.0
STOP_TRANSFER_S: Final = 0.3


class LeaderService:
    """Answers the requests of this module while the node leads."""

    def __init__(self, node: Callable[[], Node], reporter: Reporter) -> None:
        self._node = node
        self._reporter = reporter
        self._transfer: asyncio.Task[None] | None = None

    async def answer(self, request: bytes) -> bytes:
        """Return why a request is refused; empty if it is accepted."""
        if request.startswith(REQUEST.prefix):
            return self._reporter.answer(request)
        if request.startswith(WATCH_REQUEST.prefix):
            return await self._reporter.answer_watch(request)
        if not request.startswith(PREFIX):
            raise errors.ReadFailed("the leader does not know this request")
        match json.loads(request.removeprefix(PREFIX)):
            case ["transfer", str(leader), target]:
                return (await self._begin_transfer(leader, target)).encode()
            case ["rebuild", str(name)]:
                return (await self._allow_rebuild(name)).encode()
        return b"the leader does not know this request"

    async def _begin_transfer(self, leader: str, target: str | None) -> str:
        node = self._node()
        if leader != node.engine.node_id:
            return ""
        # The group accepts no commands during a transfer, so it must not wait for a stopped member.
        ready = await current_voters(node.engine, without=leader)
        chosen = target or next(iter(successors(node, ready) or ready), "")
        if chosen not in ready:
            return f"{target or 'every other voter'} is not connected, or is behind"
        if self._transfer is None or self._transfer.done():
            self._transfer = asyncio.create_task(_try_transfer(node, chosen))
        return ""

    async def _allow_rebuild(self, name: str) -> str:
        node = self._node()
        try:  # only the member that asks may have applied the latest commands
            await node.read_index(node.engine.scaled_timeout_s(APPLY_S))
        except errors.ReadFailed as error:
            return f"the leader does not have the latest state: {error}"
        others = set(await current_voters(node.engine, without=name))
        if not is_quorum(len(others), len(voters_of(node.engine))):
            missing = ", ".join(sorted(voters_of(node.engine) - others - {name}))
            return (
                f"the other voters that are up to date ({', '.join(sorted(others))}) are too few: "
                f"{missing} is being rebuilt, behind or not connected"
            )
        node.engine.expect_rebuild(name)
        return ""


def successors(node: Node, voters: list[str]) -> list[str]:
    """Return the voters that can use the group's state. Others would only hand over again."""
    members = node.group.switch_reports.members()
    state = rules.latest_state(members)
    voters = without_distrusted(voters, node.group.monitor.exchange.table)
    return [it for it in voters if it not in members or rules.can_succeed(members[it], state)]


async def _try_transfer(node: Node, target: str) -> None:
    with contextlib.suppress(errors.ConsensusError):  # the member that asked sees who leads
        await node.transfer_leadership(target, node.engine.scaled_timeout_s(CHANGE_TIMEOUT_S))


async def transfer_to_current_voter(node: Node, reason: str) -> None:
    """Try once to transfer this leader's leadership to a voter that is up to date, if any is."""
    voters = await current_voters(node.engine, without=node.engine.node_id)
    if others := successors(node, voters) or voters:
        log.warning("this member transfers its leadership", reason=reason, target=others[0])
        timeout_s = node.engine.scaled_timeout_s(CHANGE_TIMEOUT_S)
        node.engine.set_machine_stalled(True)  # the engine then tries another voter if this fails
        try:
            with contextlib.suppress(errors.ConsensusError):
                await node.engine.transfer_automatically(others[0], timeout_s)
        finally:
            node.engine.set_machine_stalled(False)


async def transfer_before_stop(node: Node) -> None:
    """Let the preferred voter follow a leader that stops. An election would ignore priorities."""
    engine = node.engine
    with contextlib.suppress(errors.ConsensusError):  # the others then elect a leader
        if not (engine.capabilities.leadership_transfer and engine.match_indexes()):
            return
        others = await current_voters(engine, without=engine.node_id)
        chosen = successors(node, others)
        if chosen and is_quorum(len(others), len(voters_of(engine))):
            engine.set_machine_stalled(True)  # so that it declines a transfer back to itself
            await engine.transfer_automatically(chosen[0], engine.scaled_timeout_s(STOP_TRANSFER_S))


async def _ask(node: Node, *request: str | None) -> str:
    timeout_s = node.engine.scaled_timeout_s(ATTEMPT_S)
    try:
        return (await node.ask_leader(PREFIX + json.dumps(request).encode(), timeout_s)).decode()
    except (errors.NotLeader, errors.ReadFailed) as error:
        return str(error)


async def transfer_leadership(node: Node, target: str | None, timeout_s: float) -> str:
    """Make ``target`` the leader, or else any other voter; return the new leader."""
    if not node.engine.capabilities.leadership_transfer:
        raise errors.Unsupported(f"{type(node.engine).__name__} cannot transfer leadership")
    ends_s = time.monotonic() + timeout_s
    await node.wait_caught_up(timeout_s)
    voters = voters_of(node.engine)
    if target is not None and target not in voters:
        names = ", ".join(sorted(voters))
        raise errors.BadTransferTarget(f"{target!r} is not one of the voters: {names}")
    if target is None and len(voters) == 1:
        raise errors.BadTransferTarget("the leader is the only voter")
    first, reason, ask_s = None, "", 0.0
    while True:
        leader = node.engine.status().leader
        first = first or leader
        if leader is not None and (leader == target if target else leader != first):
            return leader
        if node.is_halted():
            raise errors.Halted(node.status().halted)
        if time.monotonic() >= ends_s:
            reason = reason or f"no election ended in {timeout_s:g} s"
            raise errors.ProposalDropped(f"the leadership was not transferred: {reason}")
        if leader is not None and time.monotonic() >= ask_s:
            reason = await _ask(node, "transfer", leader, target)
            ask_s = time.monotonic() + (CATCH_UP_S if reason else ATTEMPT_S)
        await asyncio.sleep(POLL_S)


async def prepare_rebuild(node: Node, timeout_s: float) -> None:
    """Return when the group can work without this member; raise ``GroupUnhealthy`` otherwise."""
    name = node.engine.node_id
    voters = voters_of(node.engine)
    if node.engine.match_indexes() is None:
        raise errors.Unsupported(f"a member of {type(node.engine).__name__} cannot be rebuilt")
    if not is_quorum(len(voters - {name}), len(voters)) or len(voters) == 1:
        raise errors.GroupUnhealthy(
            f"{name} was not rebuilt: a group of {len(voters)} has no majority without one of its "
            "voters. Add a member first, or restore a backup"
        )
    ends_s = time.monotonic() + timeout_s
    while True:
        reason = await _ask(node, "rebuild", name)
        if not reason and node.engine.status().leader != name:
            return
        if time.monotonic() >= ends_s:
            raise errors.GroupUnhealthy(f"{name} was not rebuilt: {reason or 'it still leads'}")
        if reason:
            await asyncio.sleep(CATCH_UP_S)
        else:
            await transfer_leadership(node, None, timeout_s)
