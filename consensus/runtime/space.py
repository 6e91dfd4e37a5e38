"""Warns before the disk of a data directory is full, because a full disk halts the member."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from collections.abc import Callable, Iterator
from pathlib import Path
from shutil import disk_usage
from typing import Final

from consensus.problems import Code, Problem
from consensus.runtime.concurrency.threads import in_thread
from consensus.runtime.logs import get_logger
from consensus.runtime.system.files import inode_usage

log = get_logger(__name__)

CHECK_INTERVAL_S: Final = 10.0
MIB: Final = 2**20
LOG_BYTES: Final = 128 * MIB
"""Two segments of the log."""
MARGIN_SHARE: Final = 0.05
MARGIN_BYTES_MAX: Final = 1024 * MIB
"""A share of a large disk can be far more than a member ever writes."""
INODES_MIN: Final = 100
MARGIN_INODES_MAX: Final = 10_000
"""A member needs few inodes, so the margin only gives time to stop the program that takes them."""


def wanted_bytes(disk_bytes: int, largest_file_bytes: int) -> int:
    """Return the free space below which a member warns.

    A new snapshot, or a defragmented database, is written before the former file is deleted.
    """
    margin = min(int(disk_bytes * MARGIN_SHARE), MARGIN_BYTES_MAX)
    return max(margin, LOG_BYTES + largest_file_bytes)


def wanted_inodes(disk_inodes: int) -> int:
    """Return the number of free inodes below which a member warns."""
    return max(min(int(disk_inodes * MARGIN_SHARE), MARGIN_INODES_MAX), INODES_MIN)


class SpaceMonitor:
    """Measures free space and inodes in the background, so that a stalled disk delays no status.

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
    if not (shortages := "; ".join(_shortages(directory))):
        return []
    text = f"the disk of {directory} on {socket.gethostname()} is nearly full: {shortages}"
    return [Problem(Code.DISK_LOW, text)]


def _shortages(directory: Path) -> Iterator[str]:
    """Yield what is lacking. A file system that has no such limit reports a total of 0."""
    usage = disk_usage(directory)
    wanted = wanted_bytes(usage.total, _largest_file_bytes(directory))
    if usage.total and usage.free < wanted:
        yield f"{usage.free // MIB} MiB are free, and the member should have {wanted // MIB} MiB"
    inodes = inode_usage(directory)
    wanted = wanted_inodes(inodes.total)
    if inodes.total and inodes.free < wanted:
        yield f"{inodes.free} inodes are free for new files, and the member should have {wanted}"


def _largest_file_bytes(directory: Path) -> int:
    largest = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(OSError):  # the member has deleted it in the meantime
                largest = max(largest, Path(parent, name).lstat().st_size)
    return largest
