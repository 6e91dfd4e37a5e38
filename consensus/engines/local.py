"""An engine for tests, whose members run in one process and share an in-memory log.

There is no network and no disk: a command is committed as soon as it is proposed. Use it to develop
and test state machines. To "restart" a member, start a new engine on the same ``LocalLog``;
truncate the log to test how a durable state machine handles losing the most recent entries.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator, Sequence
from typing import Final

from consensus.engine import COMMAND_BYTES_MAX, Capabilities, Engine, EngineHost, Fault
from consensus.errors import NotLeader, ReadFailed, SnapshotFailed, Stopped
from consensus.runtime.concurrency.steps import call_when_done, is_waiting, wait_step
from consensus.statemachine import Step
from consensus.types import Committed, EngineStatus, Member, NodeId, Position, Proposal, Role

DELIVER_BATCH_MAX: Final = 1_000
"""Entries that are applied in one turn of the loop while a member catches up."""


class LocalLog:
    """The committed log of a group, and the snapshot that precedes it.

    Attributes:
        group_id: identifies the group. An engine discards the state of a machine whose ``Position``
            has another id.
        term: the term of new entries. It begins at 1, and grows when a member stops or is
            disconnected with ``cut``.
        entries: the entries from ``first_index`` on, with one command each.
        first_index: the index of the first of ``entries``. It grows when the log is compacted.
        snapshot: the position and the chunks of the latest snapshot; None before the first.
        members: the running engines by their ids, in the order in which they have started.
    """

    def __init__(self, group_id: int = 0) -> None:
        self.group_id = group_id
        self.term = 1
        self.entries: list[Committed] = []
        self.first_index = 1
        self.snapshot: tuple[Position, list[bytes]] | None = None
        self.members: dict[NodeId, LocalEngine] = {}

    @property
    def last_index(self) -> int:
        """Index of the last entry, or of the snapshot if no entry follows it."""
        return self.first_index + len(self.entries) - 1

    def term_at(self, index: int) -> int | None:
        """Return the term of the entry at ``index``, or None if it is not in the log."""
        if self.snapshot is not None and self.snapshot[0].index == index:
            return self.snapshot[0].term
        if self.first_index <= index <= self.last_index:
            return self.entries[index - self.first_index].term
        return None

    def append(self, proposals: Sequence[Proposal]) -> None:
        """Commit proposals, and let every connected member apply them."""
        for proposal in proposals:
            self.entries.append(Committed.of(self.term, self.last_index + 1, [proposal]))
        for engine in self.members.values():
            engine.wake()

    def truncate(self, last_index: int) -> None:
        """Remove every entry after ``last_index``, for tests."""
        del self.entries[max(0, last_index - self.first_index + 1) :]


class LocalEngine(Engine):
    """One member of a group in one process.

    Args:
        node_id: this member's id.
        shared: the group's log; None for a new group of one member.
        feature_level: the feature level that all members are assumed to have.
        command_bytes_max: the maximum size of a command.
    """

    def __init__(
        self,
        node_id: NodeId = "local",
        shared: LocalLog | None = None,
        feature_level: int = 0,
        *,
        command_bytes_max: int = COMMAND_BYTES_MAX,
    ) -> None:
        self._node_id = node_id
        self._feature_level = feature_level
        self._command_bytes_max = command_bytes_max
        self._log = shared or LocalLog()
        self._host: EngineHost | None = None
        self._next_index = 1
        self._delivery: asyncio.Handle | None = None
        self._restore: Iterator[Step] | None = None
        self._restore_step: Step = None
        self._connected = True
        self._status_changed = asyncio.Event()

    @property
    def capabilities(self) -> Capabilities:
        return Capabilities(
            survives=Fault.NONE,
            replicated=False,
            persistent=False,
            read_index=True,
            notes=("All members run in one process; the log is lost when it exits.",),
        )

    @property
    def node_id(self) -> NodeId:
        return self._node_id

    @property
    def command_bytes_max(self) -> int:
        return self._command_bytes_max

    async def start(self, host: EngineHost) -> None:
        """Compare the state machine with the log, and apply the entries that it is missing."""
        log, position = self._log, host.position()
        if position.index and (
            position.group_id != log.group_id or log.term_at(position.index) != position.term
        ):
            host.discard(
                f"the state machine has applied index {position.index} of term {position.term}, "
                f"which is not in this log (last index {log.last_index})"
            )
            position = Position()
        self._host = host
        self._next_index = position.index + 1
        if not position.index and log.snapshot is not None:
            self._restore = self._restore_steps(host, *log.snapshot)
        log.members[self._node_id] = self
        self._announce()
        while self._next_index <= log.last_index:
            if is_waiting(self._restore_step):
                await wait_step(self._restore_step)
            self._deliver_batch(host)

    async def stop(self) -> None:
        """Leave the group. The remaining members begin a new term."""
        self._host = None
        if self._delivery is not None:
            self._delivery.cancel()
            self._delivery = None
        if self._log.members.get(self._node_id) is self:
            del self._log.members[self._node_id]
            self._log.term += 1
            for engine in self._log.members.values():
                engine._announce()
        self._announce()

    def cut(self) -> None:
        """Disconnect this member from its group, for tests."""
        self._connected = False
        self._log.term += 1
        self._announce()

    def heal(self) -> None:
        """Connect this member again."""
        self._connected = True
        self._announce()
        self.wake()

    def propose(self, proposals: Sequence[Proposal]) -> None:
        """Commit proposals immediately, or drop them if this member is disconnected."""
        if self._host is None:
            return
        if self._connected:
            self._log.append(proposals)
            return
        for proposal in proposals:
            self._host.dropped(proposal.id, NotLeader(None))

    async def read_index(self, timeout_s: float) -> int:
        if self._host is None:
            raise Stopped("the engine was stopped")
        if not self._connected:
            raise ReadFailed("this member is cut off from its group")
        return self._log.last_index

    async def ask_leader(self, request: bytes, timeout_s: float) -> bytes:
        leader = self._leader()
        if leader is None or leader._host is None or not self._connected:
            raise NotLeader(None)
        try:
            async with asyncio.timeout(timeout_s):
                return await leader._host.answer(request)
        except TimeoutError:
            raise ReadFailed(f"the leader did not answer in {timeout_s:g} s") from None

    def status(self) -> EngineStatus:
        leader = self._leader() if self._connected else None
        return EngineStatus(
            node_id=self._node_id,
            role=Role.LEADER if leader is self else Role.FOLLOWER,
            term=self._log.term,
            leader=leader.node_id if leader else None,
            commit_index=self._log.last_index,
            log_index=self._log.last_index,
            members=tuple(Member(name, "") for name in self._log.members),
            has_quorum=self._connected,
            feature_level=self._feature_level,
        )

    async def watch_status(self) -> AsyncIterator[EngineStatus]:
        while True:
            changed = self._status_changed
            yield self.status()
            await changed.wait()

    def compact(self) -> None:
        """Replace the entries that this member has applied by a snapshot."""
        if self._host is not None and self._restore is None:
            self._take_snapshot(self._host, self._log.last_index)

    async def save_snapshot(self) -> None:
        """Take a snapshot, and keep the entries that other members have not applied yet."""
        if self._host is not None:
            await self._host.between_batches()
        if self._host is None or self._restore is not None:
            raise SnapshotFailed("the engine does not run, or is restoring a snapshot")
        applied = min(engine._next_index for engine in self._log.members.values()) - 1
        self._take_snapshot(self._host, applied)

    def _take_snapshot(self, host: EngineHost, removable_index: int) -> None:
        position, frozen = host.snapshot()
        try:
            chunks = list(frozen.chunks())
        finally:
            frozen.release()
        log = self._log
        if position.index > (log.snapshot[0].index if log.snapshot else 0):
            log.snapshot = (position, chunks)
        last_removed = min(position.index, removable_index)
        if last_removed >= log.first_index:
            del log.entries[: last_removed - log.first_index + 1]
            log.first_index = last_removed + 1

    def wake(self) -> None:
        """Apply new entries in the next iteration of the event loop."""
        if self._host is not None and self._connected and self._delivery is None:
            self._delivery = asyncio.get_running_loop().call_soon(self._deliver)

    def _leader(self) -> LocalEngine | None:
        return next((each for each in self._log.members.values() if each._connected), None)

    def _announce(self) -> None:
        self._status_changed.set()
        self._status_changed = asyncio.Event()

    def _deliver(self) -> None:
        self._delivery = None
        if self._host is not None and self._connected:
            self._deliver_batch(self._host)
            if self._restore_step is not None:
                call_when_done(self._restore_step, asyncio.get_running_loop(), self.wake)
            elif self._next_index <= self._log.last_index:
                self.wake()

    def _restore_steps(
        self, host: EngineHost, position: Position, chunks: list[bytes]
    ) -> Iterator[Step]:
        yield from host.restore_steps(position, chunks)
        self._next_index = position.index + 1
        self._restore = None

    def _deliver_batch(self, host: EngineHost) -> None:
        log = self._log
        while self._restore is not None or self._next_index < log.first_index:
            if self._restore is None:
                if log.snapshot is None:
                    host.halt(f"the log begins at index {log.first_index} and there is no snapshot")
                    return
                self._restore = self._restore_steps(host, *log.snapshot)
            if is_waiting(self._restore_step):
                return
            self._restore_step = next(self._restore, None)
        start = self._next_index - log.first_index
        batch = log.entries[start : start + DELIVER_BATCH_MAX]
        self._next_index += len(batch)
        host.committed(batch)
