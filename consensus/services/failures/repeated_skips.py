"""The leader's check of a skip that would replace an earlier skip.

A skip chooses the state of one member. That member continues immediately and acknowledges further
commands, while the others are still paused and wait for its state. If one of them could skip again,
the group would apply those commands to a different state, and their results would change.

A repeated skip is still the only way to continue if the chosen state is lost. A paused member
cannot tell a slow transfer from a lost state, so it sends its vote to the leader, which proposes
the vote only if no voter with the state answers. The paused member keeps requesting the state
meanwhile; otherwise the leader would take it for a voter that has the state.

The check does not affect how votes are counted, so it does not wait for an activation.
"""

from __future__ import annotations

import asyncio
from typing import Final

from consensus.errors import NotLeader, ReadFailed
from consensus.node.parts import NodeParts
from consensus.runtime.logs import get_logger
from consensus.services.failures.decisions import Decisions
from consensus.services.failures.pauses import Pauses

log = get_logger(__name__)

NOT_NEEDED: Final = -1
"""The leader's answer to a repeated skip if it has the chosen state."""


class RepeatedSkips:
    """Finds out, on the leader, whether the state that a skip has chosen is still available."""

    def __init__(self, parts: NodeParts, decisions: Decisions, pauses: Pauses) -> None:
        self._parts = parts
        self._decisions = decisions
        self._pauses = pauses

    async def is_needed(self, index: int) -> bool:
        """Return whether the group can only continue with another skip at ``index``.

        Raises:
            NotLeader, ReadFailed: that is not known yet, and the member must ask again.
        """
        if self._has_chosen_state(index):
            return False
        # A new leader may not have heard from every running voter yet.
        await asyncio.sleep(self._parts.engine.election_timeout_s)
        if self._has_chosen_state(index):
            return False
        log.warning("replacing a skip, because no voter with its state answers", index=index)
        return True

    def _has_chosen_state(self, index: int) -> bool:
        """Return whether this leader has the state with which the earlier skip continued.

        False means that no reachable voter has it either. If one of them may have it, or the leader
        has not reached the skip yet, this raises ``ReadFailed``, so that the member asks again.
        """
        engine, paused = self._parts.engine, self._pauses.current
        status = engine.status()
        if status.leader != engine.node_id:
            raise NotLeader(status.leader)
        if engine.has_state and not (paused and paused.needs_state):
            if self._has_followed_verdict(index):
                return True
            if paused is None:
                raise ReadFailed("the leader has not applied the earlier skip yet")
        # Members that request a state have no match index. A leader that requests a state
        # transfers its leadership to one of the other voters, which answers the next attempt.
        others = {each.id for each in status.members if not each.learner} - {engine.node_id}
        if candidates := sorted(others.intersection(engine.match_indexes() or ())):
            raise ReadFailed(f"{', '.join(candidates)} may have the state of the earlier skip")
        return False

    def _has_followed_verdict(self, index: int) -> bool:
        """Return whether this member has applied enough of the log to reflect the verdict."""
        paused, verdict = self._pauses.current, self._decisions.verdict(index)
        reached_index = paused.index - 1 if paused else self._parts.applier.applied.index
        if verdict is None or verdict == self._decisions.note(index).verdict:
            return reached_index >= index
        # A member that has applied the skipped command only pauses at the deciding vote.
        return reached_index >= verdict.decided_at
