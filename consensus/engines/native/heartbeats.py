"""Sends the heartbeats for reads only to the majority that answers first.

Each round costs every receiver a wake-up and the leader an answer, and a majority confirms it. The
first round of each tick, which is the periodic heartbeat, goes to all members, and its answers
select the majority for that tick. The other members get a later round only if it is unconfirmed
after ``DELAY_S`` at most. For the core that looks like a network that delays or loses heartbeats,
so the safety of reads does not depend on this module.
"""

from __future__ import annotations

import asyncio

from consensus.engines.native.driver import Driver
from consensus.engines.native.proposals.batcher import DELAY_S
from consensus.raft.messages import Heartbeat, HeartbeatResponse
from consensus.raft.quorum import committed_index
from consensus.transport.codec import EntryPacker, to_wire
from consensus.transport.tcp import TcpTransport
from consensus.types import NodeId


class HeartbeatFilter:
    """Holds back the heartbeats of a leader that it probably does not need."""

    def __init__(self, driver: Driver, transport: TcpTransport) -> None:
        self._driver = driver
        self._core = driver.core
        self._transport = transport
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
        if self._core.read_rounds and not self._driver.closed:
            for message in held.values():
                self._transport.send(message.receiver, to_wire(message, EntryPacker()))
            self._transport.flush()
