"""Decides when a member with on-disk state machines writes its next periodic checkpoint.

A checkpoint has all retained events and deduplication records, so its size grows with the age of
the group. To keep the cost of a command independent of that size, a checkpoint is due only if:

- the commands and their stored results since the last checkpoint, plus ``QUIET_BYTES_PER_S`` for
  each second, add up to the size of that checkpoint. So checkpoints write no more than that sum.
  Without the term for time, a quiet group would depend on its old commands indefinitely; or
- a replay of these commands would take long, as for the snapshots of a machine in memory.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from time import monotonic, thread_time
from typing import Final, NamedTuple

from consensus.engines.replay_cost import is_replay_long
from consensus.runtime.concurrency.cpu_times import CpuTimes
from consensus.statemachine import StateSnapshot

QUIET_BYTES_PER_S: Final = 10_000
"""The checkpoints of a group with few commands write this much on average: 0.9 GB a day."""


class Work(NamedTuple):
    """The size of some commands or of one checkpoint, and the time that they take."""

    size_bytes: int = 0
    time_s: float = 0.0


class _Mark(NamedTuple):
    """The ``commands`` and the time at which a checkpoint was frozen, and its own ``cost``."""

    commands: Work = Work()
    frozen_s: float = 0.0
    cost: Work = Work()


class CheckpointRule:
    """Compares the commands since the last checkpoint with the cost of that checkpoint.

    That cost is unknown at startup, so the first checkpoint is always due. This also ends the
    dependence on the commands that were replayed after a crash.

    Args:
        commands: returns the totals of the commands that were applied since startup.
        cpu_times: those of the event loop.
    """

    def __init__(self, commands: Callable[[], Work], cpu_times: CpuTimes) -> None:
        self._commands = commands
        self._cpu_times = cpu_times
        self._written = self._next = _Mark()

    def is_due(self) -> bool:
        commands, (before, frozen_s, cost) = self._commands(), self._written
        allowance = (monotonic() - frozen_s) * QUIET_BYTES_PER_S
        is_large = commands.size_bytes - before.size_bytes + allowance >= cost.size_bytes
        return is_large or is_replay_long(commands.time_s - before.time_s, cost.time_s)

    async def freeze[T](self, freezing: Awaitable[T]) -> T:
        """Begin the next checkpoint. ``freezing`` waits for a task between two batches."""
        commands, began_cpu_s = self._commands(), self._cpu_times.tasks_s
        frozen = await freezing
        self._next = _Mark(commands, monotonic(), Work(0, self._cpu_times.tasks_s - began_cpu_s))
        return frozen

    def serialize(self, snapshot: StateSnapshot) -> Iterator[bytes]:
        """Yield the chunks of that checkpoint. Other work between them does not count."""
        began_cpu_s = thread_time()
        for chunk in snapshot.chunks():
            self._add_cost(len(chunk), thread_time() - began_cpu_s)
            yield chunk
            began_cpu_s = thread_time()

    def write(self, write: Callable[[], None]) -> None:
        """Call a function that writes all or part of that checkpoint, in the thread for files.

        The wait for the disk is a part of the cost, so a slow disk gets fewer checkpoints.
        """
        began_s = monotonic()
        write()
        self._add_cost(0, monotonic() - began_s)

    def _add_cost(self, size_bytes: int, time_s: float) -> None:
        cost = self._next.cost
        self._next = self._next._replace(
            cost=Work(cost.size_bytes + size_bytes, cost.time_s + time_s)
        )

    def note_written(self) -> None:
        """Count from that checkpoint on. A checkpoint that has failed leaves the next one due."""
        self._written = self._next

    def reset(self) -> None:
        """Make the next checkpoint due, because the state was replaced."""
        self._written = _Mark()
