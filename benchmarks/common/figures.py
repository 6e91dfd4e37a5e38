"""Results of load generators, and statistics for all reports."""

from __future__ import annotations

import statistics
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

import attrs


@attrs.frozen(slots=True)
class LoadResult:
    """One measured stretch of load, without its warm-up.

    ``operations`` succeeded and are what the times are of; ``errors`` failed. ``seconds`` is how
    long it took in all, ``client_cpu_s`` the generator's own CPU time in it.
    """

    operations: int
    errors: int
    seconds: float
    p50_ms: float
    p99_ms: float
    max_ms: float
    client_cpu_s: float
    first_error: str = ""

    @property
    def rate(self) -> float:
        """Successful operations per second."""
        return self.operations / self.seconds

    @classmethod
    def of(
        cls,
        times_s: Iterable[float],
        seconds: float,
        client_cpu_s: float,
        errors: int = 0,
        first_error: str = "",
    ) -> LoadResult:
        """Return the result of operations that took ``times_s`` each."""
        ordered = sorted(times_s)
        return cls(
            operations=len(ordered),
            errors=errors,
            seconds=seconds,
            p50_ms=quantile(ordered, 0.5) * 1000,
            p99_ms=quantile(ordered, 0.99) * 1000,
            max_ms=quantile(ordered, 1) * 1000,
            client_cpu_s=client_cpu_s,
            first_error=first_error,
        )


def quantile(ordered: Sequence[float], share: float) -> float:
    """Return the value below which ``share`` (0 to 1) of the sorted values lie; 0.0 of none."""
    if not ordered:
        return 0.0
    return ordered[min(int(share * len(ordered)), len(ordered) - 1)]


def median(values: Iterable[float | None]) -> float | None:
    """Return the median of the values that are not None; None if there are none."""
    present = [value for value in values if value is not None]
    return statistics.median(present) if present else None


def ratio(ours: float | None, theirs: float | None) -> float | None:
    """Return ours/theirs; None if one is missing or theirs is zero."""
    if ours is None or not theirs:
        return None
    return ours / theirs


def with_children(pids: Iterable[int]) -> list[int]:
    """Return these processes and their running children, such as the workers of a member."""
    parents, children = list(pids), []
    for path in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if int((path / "stat").read_bytes().rpartition(b")")[2].split()[1]) in parents:
                children.append(int(path.name))
    return parents + children


def cpu_seconds(pids: Iterable[int]) -> float:
    """Return the CPU time, user and system, that these processes have used since they started.

    Raises:
        FileNotFoundError: a process is gone.
    """
    try:
        # The ID that clock_getcpuclockid(3) returns on Linux. /proc counts in steps of 10 ms.
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)
    except OSError:
        raise FileNotFoundError("a process has ended") from None
