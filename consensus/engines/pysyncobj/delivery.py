"""Passes committed commands from PySyncObj to the host.

PySyncObj numbers frames, the host needs an index for each command: commands are counted from the
position of the snapshot. Commands that a durable machine already has are skipped. The others wait
in a queue and are delivered in batches, so that catching up does not block the event loop. A batch
has whole frames, because a snapshot can only end where a log entry does.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Iterator
from typing import Final

from consensus.engine import EngineHost
from consensus.engines.compaction import check_compaction
from consensus.engines.pysyncobj.frames import FRAME_COMMANDS_MAX, Frame
from consensus.engines.pysyncobj.snapshot_file import SnapshotReader
from consensus.runtime.concurrency.steps import is_waiting
from consensus.statemachine import StateSnapshot, Step
from consensus.types import Committed, Position

DELIVER_BATCH_MAX: Final = FRAME_COMMANDS_MAX
"""The most commands in one call of the host. A frame from an older release can be larger."""
DELIVER_SLICE_S: Final = 0.005  # time in seconds after which delivery yields to other work
DELIVER_QUEUE_MAX: Final = 50_000
"""With more commands in the queue, the member stops receiving until it is half empty."""

Barrier = asyncio.Future[int]  # gets the index of the last command that was delivered before it


class Delivery:
    """The queue between PySyncObj and the host.

    Args:
        base: position of the snapshot after which the log begins.
        has: position of a durable machine that is ahead of ``base``.
    """

    def __init__(self, host: EngineHost, base: Position, has: Position | None) -> None:
        self._host = host
        self._has = has
        self._queue: deque[Committed | Barrier | SnapshotReader] = deque()
        self._restoring: tuple[SnapshotReader, Iterator[Step]] | None = None
        self.step: Step = None  # what the last step of a restore has yielded
        self.waiting = 0  # number of commands, barriers and snapshots that are not delivered yet
        self.index = base.index  # index of the last command that PySyncObj has applied
        self.logged_index = base.index  # index of the last command in the log at the start
        self.delivered_index = max(base.index, has.index if has else 0)

    @property
    def skipping(self) -> bool:
        """Whether the durable machine is ahead of what PySyncObj has applied since the start."""
        return self._has is not None

    def add_frame(self, frame: Frame, term: int) -> None:
        """Add the commands of a committed frame."""
        if not frame.proposals:
            return
        first, self.index = self.index + 1, self.index + len(frame.proposals)
        committed = Committed.of(term, first, frame.proposals)
        has = self._has
        if has is not None and first <= has.index:
            if has.index > self.index:
                return
            self._has = None
            if term != has.term:
                self._host.halt(
                    f"the machine is at index {has.index} of term {has.term}, but the "
                    f"group committed index {has.index} in term {term}: the log "
                    "was replaced. Remove this member's data and let it join again"
                )
            if has.index == self.index:
                return
            committed = committed.after(has.index)
        self.waiting += len(committed.commands)
        self._queue.append(committed)

    def add_barrier(self, barrier: Barrier) -> None:
        """Resolve a future once everything before it is delivered."""
        self._queue.append(barrier)
        self.waiting += 1

    def add_snapshot(self, reader: SnapshotReader) -> None:
        """Add a snapshot that replaces the state of the machine."""
        self.index = reader.header.position.index
        self._has = None
        self._queue.append(reader)
        self.waiting += 1

    def deliver(self, limit_s: float = DELIVER_SLICE_S) -> bool:
        """Deliver for about ``limit_s`` seconds; return whether anything is left."""
        deadline = time.monotonic() + limit_s
        while self.waiting and not self._host.is_halted() and not is_waiting(self.step):
            if self._restoring is not None:
                self._restore_step()
            elif isinstance(reader := self._queue[0], SnapshotReader):
                self._queue.popleft()
                steps = self._host.restore_steps(reader.header.position, reader.chunks())
                self._restoring = reader, steps
            else:
                self._deliver_batch()
            if time.monotonic() >= deadline:
                break
        return self.waiting > 0

    def freeze(self) -> tuple[Position, StateSnapshot] | None:
        """Deliver everything and freeze the machine, which may be behind; None if it must wait."""
        while self.deliver(limit_s=1.0) and not self._host.is_halted():
            if is_waiting(self.step):
                return None
        if self._host.is_halted():
            return None
        check_compaction(self._host)
        return self._host.snapshot()

    def close(self) -> None:
        readers = [item for item in self._queue if isinstance(item, SnapshotReader)]
        if self._restoring is not None:
            readers.append(self._restoring[0])
        for reader in readers:
            reader.close()
        self._restoring = None
        self._queue.clear()
        self.waiting = 0

    def _restore_step(self) -> None:
        assert self._restoring is not None
        reader, steps = self._restoring
        try:
            self.step = next(steps)
        except StopIteration:
            reader.close()
            self._restoring = None
            self.waiting -= 1
            self.delivered_index = reader.header.position.index

    def _deliver_batch(self) -> None:
        """Deliver one batch, and resolve the barriers after it."""
        batch: list[Committed] = []
        queue = self._queue
        size = 0
        while queue and isinstance(item := queue[0], Committed):
            if batch and size + len(item.commands) > DELIVER_BATCH_MAX:
                break
            queue.popleft()
            batch.append(item)
            size += len(item.commands)
        if batch:
            self.waiting -= size
            self._host.committed(batch)
            self.delivered_index = batch[-1].last_index
        while queue and isinstance(barrier := queue[0], asyncio.Future):
            queue.popleft()
            self.waiting -= 1
            if not barrier.done():
                barrier.set_result(self.delivered_index)
