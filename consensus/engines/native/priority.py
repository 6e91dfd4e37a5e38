"""Moves the leadership to the voter with the highest priority.

Priorities take no part in elections, so they cannot keep a group from electing a leader. They only
let the elected leader begin an ordinary transfer:

- A member *offers* its priority in its responses to heartbeats while its machine keeps up with the
  log. Otherwise it offers 0, as do members without a priority.
- The leader transfers its leadership to a voter that has offered a priority above the leader's own,
  and has kept up with the log, during a whole *wait*. Priorities only rise along these transfers,
  so the transfers form no cycle.
- Only a failure can undo such a transfer. Every member therefore doubles its wait for a member that
  has lost the leadership soon, and the leader also for a member that has not won it. The others
  remember this, because the failing member forgets everything when it crashes.
- A member that an operator has made the leader begins no such transfer for ``HOLD_S`` seconds.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final

from consensus.raft.changes import available_members
from consensus.raft.core import Core
from consensus.runtime.logs import get_logger
from consensus.types import NodeId

log = get_logger(__name__)

HOLD_S: Final = 600.0

WAIT_TIMEOUTS: Final = 5
WAIT_TIMEOUTS_MAX: Final = 3600
"""The first and the longest wait, in election timeouts."""

STABLE_TIMEOUTS: Final = 600
"""A member that has led for so many election timeouts has the first wait again."""


class LeaderPriority:
    """Offers this member's priority, and follows those of the others while this member leads.

    Args:
        priority: this member's.
        can_lead: see ``EngineHost.can_lead``.
        hold_ticks: ``HOLD_S`` in ticks.
    """

    def __init__(
        self, core: Core, priority: int, can_lead: Callable[[int], bool], hold_ticks: float
    ) -> None:
        self._core = core
        self._priority = priority
        self._can_lead = can_lead
        self._hold_ticks = hold_ticks
        self._held_until = 0.0
        self._timeout_ticks = core.config.election_timeout_ticks
        # Under load every member is a little behind. It keeps up if it has reached the first of
        # these indexes, which is one election timeout old.
        self._delivered: deque[int] = deque(maxlen=self._timeout_ticks)
        self._committed: deque[int] = deque(maxlen=self._timeout_ticks)
        self._offered_ticks: dict[NodeId, int] = {}
        self._wait_timeouts: dict[NodeId, int] = {}
        self._leader: NodeId | None = None
        self._leader_since = 0

    def tick(self, delivered_index: int) -> None:
        """Advance by one tick; ``delivered_index`` is the last command that the host received."""
        core = self._core
        self._committed.append(core.commit_index)
        if self._priority:
            self._delivered.append(delivered_index)
            has_run = len(self._delivered) == self._timeout_ticks
            is_fit = has_run and not (core.disk_stalled or core.machine_stalled)
            keeps_up = is_fit and self._can_lead(self._delivered[0])
            core.offered_priority = self._priority if keeps_up else 0
        self._follow_leader()
        self._offered_ticks = {
            peer: self._offered_ticks.get(peer, 0) + 1 for peer in self._offers()
        }
        if core.transfer_target is None and core.now_ticks >= self._held_until:
            self._transfer()

    def _follow_leader(self) -> None:
        """Update the hold and the waits. The target of a transfer counts as the leader."""
        core = self._core
        if core.chosen_by_operator:
            core.chosen_by_operator = False
            self._held_until = core.now_ticks + self._hold_ticks
        if core.leader not in (None, core.node_id):
            self._held_until = 0
        leader, former = core.transfer_target or core.leader, self._leader
        if leader in (None, former):
            return
        if former is not None:
            wait = self._wait_timeouts.pop(former, WAIT_TIMEOUTS)
            if core.now_ticks - self._leader_since < STABLE_TIMEOUTS * self._timeout_ticks:
                self._wait_timeouts[former] = min(2 * wait, WAIT_TIMEOUTS_MAX)
            self._offered_ticks.pop(former, None)
        self._leader, self._leader_since = leader, core.now_ticks

    def _offers(self) -> list[NodeId]:
        """Return the voters that could take over now; none unless this member leads."""
        core = self._core
        return [
            peer
            for peer, progress in core.progress.items()
            if progress.priority > self._priority
            and progress.match_index >= self._committed[0]
            and core.configuration.is_voter(peer)
            and peer in available_members(core)
        ]

    def _transfer(self) -> None:
        core = self._core
        waited = [
            peer
            for peer, ticks in sorted(self._offered_ticks.items())
            if ticks >= self._wait_timeouts.get(peer, WAIT_TIMEOUTS) * self._timeout_ticks
        ]
        if waited:
            target = max(waited, key=lambda peer: core.progress[peer].priority)
            log.info("transferring the leadership to a member with a higher priority", to=target)
            core.transfer_leadership(target, automatic=True)
            self._follow_leader()  # the attempt may end before the next tick
