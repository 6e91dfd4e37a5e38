"""The leader's explanation for a member that is running, but does not receive the log.

A member reports its own disk, commands, CPU and file descriptors (``node/slowness``). If it is
behind without reporting any of them, the cause is between the two members.
"""

from __future__ import annotations

from collections.abc import Callable
from time import monotonic
from typing import Final

from consensus.engine import Engine
from consensus.hosting.status.membership import can_answer, keeps_hanging, lasting_failure
from consensus.member.node import Node
from consensus.problems import Code, Problem, advised
from consensus.report import MemberDetails, cut_off, is_slow
from consensus.types import Member, NodeId

BEHIND_S: Final = 4.0
"""A member has this long to report its own cause, or to catch up after a restart."""


def keeps_up(engine: Engine, name: NodeId) -> bool:
    """Return False if this member leads, and knows that a member is behind or loses messages."""
    return name not in engine.stats().members_behind and not keeps_hanging(engine, name)


class SlowPeers:
    """Remembers since when the leader has been hearing from each member that is behind."""

    def __init__(self, engine: Callable[[], Engine], silence_s: float) -> None:
        self._engine = engine
        self._silence_s = silence_s
        self._behind_s: dict[NodeId, float] = {}

    def observe(self) -> None:
        """Note which members are behind. It must be called about once a second."""
        engine = self._engine()
        self._behind_s = {
            name: self._behind_s.get(name, monotonic())
            for name in engine.stats().peers
            if not keeps_up(engine, name) and self._is_heard(name)
        }

    def problem(
        self, member: Member, details: MemberDetails | None, leader: Node
    ) -> Problem | None:
        """Return why a member that is not available is behind; None if it is down or knows why."""
        engine, name = self._engine(), member.id
        if keeps_hanging(engine, name):
            return _slow_network(name, f"messages from {name} to {engine.node_id}")
        if not (can_answer(engine, name) and self._is_heard(name)):
            return None
        if lasting_failure(engine, name, engine.scaled_timeout_s(self._silence_s)):
            return cut_off(name, member.address)
        behind_s = monotonic() - self._behind_s.get(name, monotonic())
        if behind_s < engine.scaled_timeout_s(BEHIND_S) or keeps_up(engine, name):
            return None
        # A member without a state is expected to be behind, but a paused leader never sends one.
        is_joining = details and not details.has_state and not leader.status().paused_index
        if is_slow(details) or is_joining or (details and details.running_query):
            return None
        if name in engine.stats().members_awaiting_snapshot:
            return _awaits_snapshot(name, leader)
        return _slow_network(name, f"the log from {engine.node_id} to {name}")

    def _is_heard(self, name: NodeId) -> bool:
        engine = self._engine()
        traffic = engine.stats().peers.get(name)
        since_s = monotonic() - engine.scaled_timeout_s(self._silence_s)
        return traffic is not None and (traffic.received_s or since_s) > since_s


def _slow_network(name: NodeId, what: str) -> Problem:
    cause = f"the network does not deliver {what} in time"
    remedy = "Check the bandwidth, packet loss and MTU between these members"
    return advised(Code.MEMBER_SLOW, cause, [name], remedy=remedy)


def _awaits_snapshot(name: NodeId, leader: Node) -> Problem:
    cause = f"{name} is behind, and waits for a snapshot from {leader.engine.node_id}"
    remedy = "Wait. If that takes too long for the size of the state, check the network"
    if leader.status().paused_index:
        cause += ", which is paused"
        remedy = "Follow the remedy for the paused member"
    return advised(Code.MEMBER_SLOW, cause, [name], remedy=remedy)
