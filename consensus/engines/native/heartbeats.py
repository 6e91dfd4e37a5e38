"""Sends the heartbeats for reads only to the majority that answers first.

Each round costs every receiver a wake-up and the leader an answer, and a majority confirms it. The
first round of each tick, which is the periodic heartbeat, goes to all members, and its answers
select the majority for that tick. The other members get a later round only if it is unconfirmed
after ``DELAY_S`` at most. For the core that looks like a network that delays or loses heartbeats,
so the safety of reads does not depend on this module.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from consensus.engines.native.proposals.batcher import DELAY_S
from consensus.raft.core import Core
from consensus.raft.messages import Heartbeat, HeartbeatResponse
from consensus.raft.quorum import committed_index
from consensus.types import NodeId


class HeartbeatFilter:
    """Holds back the heartbeats of a leader that it probably does not need.

    Args:
        send: sends a heartbeat that was held back.
    """

    def __init__(self, core: Core, send: Callable[[Heartbeat], None]) -> None:
        self._core = core
        self._send = send
        self._tick = -1
        self._first_round = 0
        self._fastest: dict[NodeId, bool] = {}
        self._has_majority = False
        self._held: dict[NodeId, Heartbeat] = {}

    def holds(self, message: Heartbeat) -> bool:
        """Return False if a heartbeat must be sent now."""
        core = self._core
        if not message.round:  # it tells a member of its removal
            return False
        if self._tick != core.now_ticks:
            self._tick, self._first_round = core.now_ticks, message.round
            self._fastest, self._has_majority = {core.node_id: True}, False
        if not self._has_majority or message.receiver in self._fastest:
            return False
        if not self._held:
            asyncio.get_running_loop().call_later(DELAY_S, self._release)
        self._held[message.receiver] = message
        return True

    def answered(self, message: HeartbeatResponse) -> None:
        """Add the sender to the majority of this tick, until that is complete."""
        if self._core.is_leader and not self._has_majority and message.round >= self._first_round:
            self._fastest[message.sender] = True
            self._has_majority = bool(committed_index(self._core.configuration, self._fastest))

    def _release(self) -> None:
        held, self._held = self._held, {}
        if self._core.read_rounds:
            for message in held.values():
                self._send(message)
