"""Decides when a snapshot is due because a replay of the log after a crash would take long.

The engines also write a snapshot by the length and size of the log. For a large state, that alone
can leave a minute of commands to replay. CPU times differ between members and between runs, so
this rule is not a part of the driver, and simulations stay deterministic.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator
from time import thread_time
from typing import Final

from consensus.runtime.concurrency.cpu_times import CpuTimes, MeasuringHost

SNAPSHOT_ENTRIES: Final = 10_000
"""The default of ``snapshot_entries``. A program that raises it wants fewer snapshots."""
COST_RATIO: Final = 10
REPLAY_CPU_S_MIN: Final = 1.0
WRITE_CPU_S_PER_BYTE: Final = 1e-9
"""An estimate for the checksum and the file, whose work another thread may do."""


def is_replay_long(commands_cpu_s: float, snapshot_cpu_s: float) -> bool:
    """Return whether the commands since the last snapshot have cost enough for another one."""
    return commands_cpu_s >= max(REPLAY_CPU_S_MIN, COST_RATIO * snapshot_cpu_s)


class ReplayCost:
    """Compares the cost of a member's commands with that of its last snapshot.

    That cost is unknown after a start, so the first snapshot follows ``REPLAY_CPU_S_MIN``.
    """

    def __init__(self, host: object, snapshot_entries: int) -> None:
        is_wanted = snapshot_entries <= SNAPSHOT_ENTRIES
        self._host = host if is_wanted and isinstance(host, MeasuringHost) else None
        self._times = self._host._cpu_times if self._host else CpuTimes()
        self._began = CpuTimes()
        """The times at the beginning of the last snapshot."""
        self._snapshot_cpu_s = 0.0

    def needs_snapshot(self) -> bool:
        commands_cpu_s = self._times.commands_s - self._began.commands_s
        is_long = is_replay_long(commands_cpu_s, self._snapshot_cpu_s)
        return is_long and self._host is not None and self._host._may_save_early()

    def begin_snapshot(self) -> None:
        """Note that a snapshot is taken now, for whatever reason."""
        self._began = CpuTimes(self._times.commands_s, self._times.tasks_s)
        self._snapshot_cpu_s = 0.0

    def end_snapshot(self, size_bytes: int) -> None:
        """Add the work of the host and of the file to the cost of the snapshot."""
        freezing_cpu_s = self._times.tasks_s - self._began.tasks_s
        self._snapshot_cpu_s += freezing_cpu_s + size_bytes * WRITE_CPU_S_PER_BYTE

    @contextlib.contextmanager
    def measuring(self) -> Iterator[None]:
        """Add a block without ``await`` to the cost of the snapshot."""
        began_s = thread_time()
        try:
            yield
        finally:
            self._snapshot_cpu_s += thread_time() - began_s

    def measured[T](self, steps: Iterable[T]) -> Iterator[T]:
        """Yield the same items, and add their computation to the cost of the snapshot."""
        remaining = iter(steps)
        while True:
            try:
                with self.measuring():
                    step = next(remaining)
            except StopIteration:
                return
            yield step
