"""Snapshots for members that are behind the log.

A snapshot is a frozen state of the machine, and can be read several times. If a transfer is
interrupted, the member is offered the same data again and receives only the rest. A frozen state
uses memory or database pages, so it is released once the member has it, does not reconnect in time,
or the log does not continue from it any more.

In a handover, the leader has just saved the state that the receivers need, so it sends that file.

Until the member has caught up, the log keeps the entries that it needs next. Under load it would
otherwise need another snapshot each time.

Used by the engine's connections and by the simulator's network.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

import attrs

from consensus.engines.native.snapshots.file import SavedSnapshot
from consensus.errors import ReadFailed
from consensus.raft.core import Core
from consensus.statemachine import StateSnapshot, Step
from consensus.storage.snapshots import StoredMeta
from consensus.types import NodeId

KEPT_ELECTION_TIMEOUTS: Final = 60
"""Election timeouts for which a snapshot is kept after its transfer was interrupted."""

HELD_COMMANDS_MAX: Final = 500_000
"""Commands that the log keeps, at most, for members that receive a snapshot."""

KEPT_SHARE: Final = 2 / 3
"""Share of its byte limit that the log keeps when it is compacted."""


@attrs.define(slots=True, eq=False)
class OutgoingSnapshot:
    """The snapshot for one member."""

    id: bytes
    meta: StoredMeta
    _frozen: StateSnapshot
    ended: int | None = None
    """The tick at which the transfer ended; None during the transfer."""
    arrived: bool = False

    def freeze_steps(self) -> Iterator[Step]:
        return self._frozen.freeze_steps()

    def chunks(self) -> Iterator[bytes]:
        return self._frozen.chunks()

    def release(self) -> None:
        self._frozen.release()


@attrs.define(eq=False)
class OutgoingSnapshots:
    """The snapshots that one member sends, at most one to each other member.

    Args:
        incarnation: differs for each start of this member.
        freeze: freezes the state machine; may raise ``ReadFailed``.
        command_index_at: returns the index of the last command up to a log index.
        commands_within: returns the number of applied commands in a share of the log's byte limit.
        may_send, commands_wait, sufficient_index: see ``TransferControl.control_sending``.
    """

    _core: Core
    _incarnation: str
    _freeze: Callable[[], tuple[StoredMeta, StateSnapshot]]
    _command_index_at: Callable[[int], int]
    _commands_within: Callable[[float], int]
    may_send: Callable[[NodeId], bool] = lambda peer: True
    commands_wait: Callable[[], bool] = lambda: False
    sufficient_index: Callable[[NodeId], int | None] = lambda peer: None
    saved: SavedSnapshot | None = attrs.field(default=None, init=False)
    """The last snapshot that this member has written, unless its state was replaced since."""
    _offered: dict[NodeId, SavedSnapshot] = attrs.field(factory=dict, init=False)
    _number: int = attrs.field(default=0, init=False)
    _closed: bool = attrs.field(default=False, init=False)
    _snapshots: dict[NodeId, OutgoingSnapshot] = attrs.field(factory=dict, init=False)

    @property
    def held_commands(self) -> int:
        """Number of applied commands that the log must keep for members that receive a snapshot."""
        core = self._core
        if not self._snapshots or not core.is_leader:
            return 0
        needed = min(
            max(snapshot.meta.raft.index, self._match_index(peer))
            for peer, snapshot in self._snapshots.items()
        )
        held = self._command_index_at(core.applied_index) - self._command_index_at(needed)
        return min(max(0, held), HELD_COMMANDS_MAX)

    @property
    def kept_share(self) -> float:
        """Share of its byte limit that the log may keep; more while a member is catching up."""
        core = self._core
        since_tick = core.now_ticks - core.config.election_timeout_ticks
        for peer, snapshot in self._snapshots.items():
            progress = core.progress.get(peer)
            answers = progress is not None and (progress.active_tick or 0) >= since_tick
            if snapshot.ended is None or (snapshot.arrived and answers):
                return 1 + KEPT_SHARE
        return KEPT_SHARE

    def is_urgent(self) -> bool:
        """Whether commands wait, or the log soon cannot keep those that follow the snapshots."""
        if self.commands_wait():
            return True
        return self.held_commands > min(HELD_COMMANDS_MAX // 2, self._commands_within(KEPT_SHARE))

    def open(self, peer: NodeId) -> OutgoingSnapshot:
        """Return the snapshot that a member has begun to receive, or a new one.

        Each call must be followed by ``broke``, ``refused`` or ``arrived``.

        Raises:
            ReadFailed: this member's own state machine is being restored, or must not be sent.
        """
        if not self.may_send(peer):
            raise ReadFailed("this member's state must not replace that member's log")
        kept = self._snapshots.get(peer)
        if kept is not None:
            if not kept.arrived and kept.meta.raft.index >= self._core.log.snapshot.index:
                kept.ended = None
                return kept
            self._forget(peer)
        meta, frozen = self._state_for(peer)
        self._number += 1
        snapshot_id = f"{self._core.node_id}/{self._incarnation}/{self._number}".encode()
        self._snapshots[peer] = OutgoingSnapshot(snapshot_id, meta, frozen)
        return self._snapshots[peer]

    def _state_for(self, peer: NodeId) -> tuple[StoredMeta, StateSnapshot]:
        """Offer a saved file to each member once: if it did not suffice, it never will."""
        saved, index = self.saved, self.sufficient_index(peer)
        if saved is not None and index is not None and self._offered.get(peer) is not saved:
            log_continues = saved.meta.raft.index >= self._core.log.snapshot.index
            if log_continues and saved.meta.command_index >= index and not self._core.wants_state:
                self._offered[peer] = saved
                return saved.meta, saved
        return self._freeze()

    def broke(self, peer: NodeId) -> None:
        """The transfer was interrupted: keep the snapshot for the next one."""
        if self._closed:
            self._forget(peer)
        else:
            self._snapshots[peer].ended = self._core.now_ticks

    def refused(self, peer: NodeId) -> None:
        """The member refused the snapshot, or it could not be read: release it."""
        self._forget(peer)

    def arrived(self, peer: NodeId) -> None:
        """The member has the snapshot: release it, but keep the log entries that follow it."""
        snapshot = self._snapshots[peer]
        snapshot.release()
        snapshot.arrived = True
        snapshot.ended = self._core.now_ticks

    def tick(self) -> None:
        """Release snapshots that timed out, and forget members that have caught up."""
        if not self._snapshots:
            return
        core = self._core
        kept_ticks = KEPT_ELECTION_TIMEOUTS * core.config.election_timeout_ticks
        self._forget_ended(core.now_ticks - kept_ticks)
        for peer, snapshot in list(self._snapshots.items()):
            if snapshot.arrived and self._match_index(peer) >= core.commit_index:
                self._forget(peer)

    def release_kept(self) -> None:
        """Release all snapshots that are not being sent now."""
        self.saved = None
        self._forget_ended(self._core.now_ticks)

    def close(self) -> None:
        """Release all snapshots, those that are being sent when their transfer ends."""
        self._closed = True
        self.release_kept()

    def _match_index(self, peer: NodeId) -> int:
        progress = self._core.progress.get(peer)
        return progress.match_index if progress is not None else self._core.applied_index

    def _forget_ended(self, until: float) -> None:
        for peer, snapshot in list(self._snapshots.items()):
            if snapshot.ended is not None and snapshot.ended <= until:
                self._forget(peer)

    def _forget(self, peer: NodeId) -> None:
        snapshot = self._snapshots.pop(peer)
        if not snapshot.arrived:
            snapshot.release()
