"""Warns before the disk of a data directory is full, because a full disk halts the member."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable
from pathlib import Path
from shutil import disk_usage
from typing import Final

from consensus.problems import Code, Problem
from consensus.runtime.concurrency.threads import in_thread
from consensus.runtime.logs import get_logger

log = get_logger(__name__)

CHECK_INTERVAL_S: Final = 10.0
MIB: Final = 2**20
LOG_BYTES: Final = 128 * MIB
"""Two segments of the log."""
MARGIN_SHARE: Final = 0.05
MARGIN_BYTES_MAX: Final = 1024 * MIB
"""A share of a large disk can be far more than a member ever writes."""


def wanted_bytes(disk_bytes: int, largest_file_bytes: int) -> int:
    """Return the free space below which a member warns.

    A new snapshot, or a defragmented database, is written before the former file is deleted.
    """
    margin = min(int(disk_bytes * MARGIN_SHARE), MARGIN_BYTES_MAX)
    return max(margin, LOG_BYTES + largest_file_bytes)


class SpaceMonitor:
    """Measures the free space in the background, so that a stalled disk delays no status.

    Args:
        directory: returns the data directory, or None for a member without one.

    Attributes:
        problems: the result of the last measurement.
    """

    def __init__(self, directory: Callable[[], Path | None]) -> None:
        self._directory = directory
        self.problems: list[Problem] = []

    async def run(self) -> None:
        """Measure until cancelled, and log the beginning of each shortage."""
        while True:
            if (directory := self._directory()) is not None:
                # A broken disk, or a lack of threads, must not become an error of this task.
                with contextlib.suppress(OSError, RuntimeError):
                    self._update(await in_thread(_measure, directory))
            await asyncio.sleep(CHECK_INTERVAL_S)

    def _update(self, problems: list[Problem]) -> None:
        if problems and not self.problems:
            log.warning(problems[0].text, remedy=problems[0].remedy)
        self.problems = problems


def _measure(directory: Path) -> list[Problem]:
    usage = disk_usage(directory)
    wanted = wanted_bytes(usage.total, _largest_file_bytes(directory))
    if usage.free >= wanted or not usage.total:  # some file systems report no sizes
        return []
    text = (
        f"the disk of {directory} is nearly full: {usage.free // MIB} MiB are free, and the member "
        f"should have {wanted // MIB} MiB"
    )
    return [Problem(Code.DISK_LOW, text)]


def _largest_file_bytes(directory: Path) -> int:
    largest = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(OSError):  # the member has deleted it in the meantime
                largest = max(largest, Path(parent, name).lstat().st_size)
    return largest
