"""A member's request for the leader's state, while it keeps its log and its vote."""

from __future__ import annotations

from collections.abc import Callable

import attrs

from consensus.raft.core import Core
from consensus.raft.messages import AnyMessage, HeartbeatResponse, RequestState
from consensus.storage.snapshots import StoredMeta
from consensus.types import NodeId


@attrs.define(eq=False)
class StateRequest:
    """The request of one member; it is open while ``Core.wants_state`` is set.

    Attributes:
        index: the command that the snapshot must include.
        received: a snapshot in the store that is restored once the log has reached it.
    """

    _core: Core
    _send: Callable[[AnyMessage], None]
    index: int = attrs.field(default=0, init=False)
    received: StoredMeta | None = attrs.field(default=None, init=False)
    _asked: tuple[NodeId, int] = attrs.field(default=("", 0), init=False)
    """The last leader that was asked, and the tick."""

    def open(self, index: int) -> None:
        """Begin the request, or raise its index."""
        self.index = max(self.index, index)
        self._core.wants_state = True
        if self.received is not None and not self.is_wanted(self.received):
            self.received = None

    def close(self) -> None:
        """End the request. The leader learns of it before any later read of this member."""
        core = self._core
        if core.wants_state and core.leader is not None and not core.is_leader:
            self._send(HeartbeatResponse(core.node_id, core.leader, core.term, 0, core.repairing))
        core.wants_state = False
        self.index, self.received, self._asked = 0, None, ("", 0)

    def is_wanted(self, meta: StoredMeta) -> bool:
        """Whether a snapshot satisfies the request, and the log continues from it."""
        core = self._core
        return (
            core.wants_state
            and meta.command_index >= self.index
            and meta.raft.index >= core.log.snapshot.index
        )

    def ask(self) -> None:
        """Ask each new leader at once, and the same one again after an election timeout."""
        core, leader = self._core, self._core.leader
        if leader is None or core.is_leader or self.received is not None:
            return
        asked, tick = self._asked
        if leader != asked or core.now_ticks - tick >= core.config.election_timeout_ticks:
            self._asked = leader, core.now_ticks
            self._send(RequestState(core.node_id, leader, core.term, self.index))
