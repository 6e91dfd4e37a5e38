"""Limits the commands that a follower has received but not applied, which are all in memory.

A follower is *full* if its machine is too far behind. It then ignores AppendEntries, which the
leader treats like lost messages, and later catches up from the log or from a snapshot. It still
answers heartbeats and votes.

The limit must never stop a group, so a full follower takes entries in these cases:

- Its machine is paused, and may be waiting for a later entry, such as a vote.
- It restores a snapshot. Otherwise it could need another snapshot as soon as it has finished.
- The leader has committed nothing for an election timeout since the follower began to ignore its
  entries. The leader then probably has no majority without this follower.
"""

from __future__ import annotations

from typing import Final, Protocol, runtime_checkable

from consensus.engines.native.proposals.index_map import IndexMap
from consensus.raft.core import Core
from consensus.raft.messages import AppendEntries

UNAPPLIED_BYTES_MAX: Final = 64 << 20
UNAPPLIED_COMMANDS_MAX: Final = 250_000
"""A small command takes much more memory than its bytes."""


@runtime_checkable
class _ApplyingHost(Protocol):
    """The name is private, because a node is its engine's host, and it is not for its users."""

    def _backlog_after(self) -> int | None: ...


class BacklogLimit:
    """Decides whether a follower ignores entries. Only a node as the host can be full."""

    def __init__(self, core: Core, host: object) -> None:
        self._core = core
        self._host = host if isinstance(host, _ApplyingHost) else None
        self._ignoring: tuple[int, int] | None = None
        """The leader's commit index, and the tick of the first ignored message with that index."""

    def ignores(self, message: AppendEntries, index_map: IndexMap) -> bool:
        """Return whether the core must not see ``message``."""
        core = self._core
        if message.term < core.term:  # the answer makes an outdated leader step down
            return False
        if not self._is_full(index_map):
            self._ignoring = None
            return False
        if not message.entries and message.prev_log_index == message.leader_commit:
            # The leader has committed its whole log, so the group is idle and not stalled.
            self._ignoring = None
            return True
        if self._ignoring is None or self._ignoring[0] != message.leader_commit:
            self._ignoring = message.leader_commit, core.now_ticks
        return core.now_ticks - self._ignoring[1] < core.config.election_timeout_ticks

    def _is_full(self, index_map: IndexMap) -> bool:
        if self._host is None or (applied := self._host._backlog_after()) is None:
            return False
        too_large = index_map.command_index_at(index_map.last_log_index_before(UNAPPLIED_BYTES_MAX))
        too_many = index_map.command_index_at(self._core.log.last_index) - UNAPPLIED_COMMANDS_MAX
        return applied < max(too_large, too_many)
