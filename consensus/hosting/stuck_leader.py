"""Transfers the leadership away from a member that applies commands far too late, or not at all.

Such a leader continues to replicate. But it runs timers late, sends an old state to other members,
and collects the commands of faster members in its memory without a limit.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import deque
from typing import Final

from consensus.errors import ConsensusError
from consensus.hosting.leader import successors, transfer_to_current_voter
from consensus.hosting.status.reporter import Reporter
from consensus.machines.memory_queries import UNREADY_S, LongQuery
from consensus.member.node import Node
from consensus.node.voters import current_voters
from consensus.report import GroupReport
from consensus.runtime.logs import get_logger
from consensus.runtime.timeouts import CHANGE_TIMEOUT_S

log = get_logger(__name__)

CHECK_S: Final = 1.0
RETRY_S: Final = 10.0
"""The time between two transfers. The next leader may have the same query."""
AWAITED_S_MAX: Final = 60.0
"""A query whose caller still waits, such as that of a watch, counts as stuck after this time."""
BEHIND_S: Final = 10.0
"""A leader is behind if it has not applied what was committed so long ago. Its successor must be
less than half as far behind, so that equally slow members do not take turns."""


async def leave_leadership_when_stuck(node: Node, reporter: Reporter) -> None:
    """Watch the queries and the backlog of a node until the task is cancelled."""
    commit_indexes: deque[tuple[float, int]] = deque(maxlen=int(BEHIND_S / CHECK_S) + 2)
    loop, retry_s = asyncio.get_running_loop(), 0.0

    def committed_before(seconds: float) -> int:
        then_s = loop.time() - seconds
        return max((index for at_s, index in commit_indexes if at_s <= then_s), default=0)

    while True:
        await asyncio.sleep(CHECK_S)
        status = node.engine.status()
        commit_indexes.append((loop.time(), status.commit_index))
        if status.leader != status.node_id or loop.time() < retry_s:
            continue
        if (query := node.queries.long_query()) and _is_stuck(query):
            await transfer_to_current_voter(node, f"the query {query.name} has not ended")
            retry_s = loop.time() + RETRY_S
        elif node.group.parts.applier.applied.index < committed_before(BEHIND_S):
            names = _faster_members(reporter.report(), committed_before(BEHIND_S / 2))
            if names and await _transfer_to_one_of(node, names):
                retry_s = loop.time() + RETRY_S


def _is_stuck(query: LongQuery) -> bool:
    return query.seconds > (UNREADY_S if query.is_abandoned else AWAITED_S_MAX)


def _faster_members(report: GroupReport, index: int) -> set[str]:
    """Return the members that have reported to have applied ``index``.

    There are none during a pause or a switch, which have their own rules for the leadership.
    """
    answering = [member for member in report.members if member.reachable]
    details = {member.name: member.details for member in answering if member.details}
    is_paused = any(each.paused_index or each.preparation for each in details.values())
    if is_paused or report.next_label is not None or report.is_migrating:
        return set()
    available = {member.name for member in answering if member.available}
    return {name for name in available & details.keys() if details[name].applied_index >= index}


async def _transfer_to_one_of(node: Node, names: set[str]) -> bool:
    """Return whether a transfer was tried. The target must be a voter with the whole log."""
    engine = node.engine
    if not engine.capabilities.leadership_transfer:
        return False
    voters = await current_voters(engine, without=engine.node_id)
    target = next(filter(names.__contains__, successors(node, voters)), None)
    if target is None:
        return False
    reason = "it is behind in applying commands"
    log.warning("this member transfers its leadership", reason=reason, target=target)
    with contextlib.suppress(ConsensusError):  # the next attempt follows after ``RETRY_S``
        await engine.transfer_automatically(target, engine.scaled_timeout_s(CHANGE_TIMEOUT_S))
    return True
