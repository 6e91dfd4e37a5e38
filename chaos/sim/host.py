"""A model of a node with a durable state machine.

The state is the list of all applied commands. Flushes lag behind, and a crash falls back to the
last flush, as with a store that commits in groups.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, Protocol

import attrs

from consensus.errors import ConsensusError, OutcomeUnknown, ProposalDropped
from consensus.statemachine import StateSnapshot
from consensus.types import Committed, Position, ProposalId

SNAPSHOT_CHUNK_BYTES: Final = 8 * 1024


class Observer(Protocol):
    """Receives what the node does."""

    def applied(self, batch: Sequence[Committed]) -> None:
        """The node applies a batch."""

    def restored(self, position: Position, commands: Sequence[bytes]) -> None:
        """A snapshot replaces the node's state."""

    def dropped(self, proposal: ProposalId, error: ConsensusError) -> None:
        """A proposal was dropped, or its outcome is unknown."""


class _Snapshot(StateSnapshot):
    """The commands up to one moment, in chunks, so that a crash can come between two."""

    def __init__(self, commands: Sequence[bytes]) -> None:
        self._data = b"\n".join(commands)

    def chunks(self) -> Iterator[bytes]:
        for start in range(0, len(self._data), SNAPSHOT_CHUNK_BYTES):
            yield self._data[start : start + SNAPSHOT_CHUNK_BYTES]


@attrs.define
class SimulatedHost:
    """The engine host and state machine of one simulated member.

    ``operation`` is called before each flush and after each batch, and may raise SimulatedCrash.
    """

    _observer: Observer
    _durable: bool
    _flush_every: int
    _operation: Callable[[], None]
    halted: str = ""
    may_go_back: bool = False
    """Whether a state was requested, which may be of a position that the machine has passed."""
    commands: list[bytes] = attrs.field(factory=list)
    applied: Position = attrs.field(factory=Position)
    _flushed: Position = attrs.field(factory=Position)
    _flushed_count: int = 0
    _since_flush: int = 0

    def crash(self) -> None:
        if self._durable:
            del self.commands[self._flushed_count :]
            self.applied = self._flushed
        else:
            self.commands, self.applied = [], Position()
        self._since_flush = 0
        self.halted, self.may_go_back = "", False

    def position(self) -> Position:
        return self._flushed if self._durable else Position()

    def damage(self, after_index: int) -> str:
        return ""

    def can_lead(self, index: int) -> bool:
        return not self.halted and self.applied.index >= index

    def discard(self, reason: str) -> None:
        self.commands, self.applied = [], Position()
        self._flushed, self._flushed_count = Position(), 0

    def committed(self, batch: Sequence[Committed]) -> None:
        """Apply a batch; a flush may fall in the middle of a log entry."""
        first, last = batch[0], batch[-1]
        # After a restart delivery continues at the flushed position: no gap, no repetition.
        count = sum([len(item.commands) for item in batch])
        if first.index != self.applied.index + 1 or last.last_index != first.index + count - 1:
            raise AssertionError(
                f"indexes {first.index} to {last.last_index} were delivered to a machine at "
                f"{self.applied.index}"
            )
        self._observer.applied(batch)
        clock_ms = self.applied.clock_ms
        for item in batch:
            start = 0
            while (due := start + self._flush_every - self._since_flush) <= len(item.commands):
                clock_ms = max(clock_ms, *item.clocks_ms[start:due])
                self.commands += item.commands[start:due]
                self.applied = Position(item.index + due - 1, item.term, clock_ms)
                self._flush()
                start = due
            if start < len(item.commands):
                clock_ms = max(clock_ms, *item.clocks_ms[start:])
                self.commands += item.commands[start:]
                self._since_flush += len(item.commands) - start
        self.applied = Position(last.last_index, last.term, clock_ms)
        self._operation()

    def dropped(self, proposal: ProposalId, error: ConsensusError) -> None:
        if not isinstance(error, (ProposalDropped, OutcomeUnknown)):
            raise AssertionError(f"{error!r} is not an outcome")
        self._observer.dropped(proposal, error)

    async def between_batches(self) -> None:
        """Return at once: a batch is applied in one step."""

    def snapshot(self) -> tuple[Position, StateSnapshot]:
        return self.applied, _Snapshot(self.commands)

    def restore_steps(self, position: Position, chunks: Iterable[bytes]) -> Iterator[None]:
        """Load a snapshot, then replace the state, durably if the machine is durable."""
        data = b"".join(chunks)
        yield
        commands = data.split(b"\n") if data else []
        if position.index <= self.applied.index and not self.may_go_back:
            raise AssertionError(
                f"a snapshot at {position.index} replaced a machine at {self.applied.index}"
            )
        self._observer.restored(position, commands)
        self._operation()
        self.commands, self.applied = commands, position
        self._flushed, self._flushed_count = position, len(commands)
        self._since_flush = 0

    async def answer(self, request: bytes) -> bytes:
        """Required by the protocol; simulations have no asyncio event loop and never call it."""
        return request

    def is_halted(self) -> bool:
        return bool(self.halted)

    def halt(self, reason: str) -> None:
        self.halted = reason

    def removed(self, reason: str) -> None:
        self.halted = reason

    def _flush(self) -> None:
        self._operation()
        self._flushed, self._flushed_count = self.applied, len(self.commands)
        self._since_flush = 0
