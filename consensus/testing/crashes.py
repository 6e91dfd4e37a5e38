"""Kills a test's child process between two writes of a state machine."""

from __future__ import annotations

import contextlib
import os
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from consensus.runtime.system.processes import SIGKILL

WATCH_S: Final = 5.0
"""The checks end after this much CPU time, because they slow down a long command greatly."""


@contextlib.contextmanager
def killed_after_writes(directory: Path, writes: int) -> Iterator[None]:
    """Kill this process once the files in ``directory`` have changed ``writes`` times.

    The files are checked at each call and return in this thread, so everything that one call of
    compiled code writes, such as a database commit, counts as one change. A change that affects
    neither the size nor the timestamp of a file is missed, which only delays the kill.
    """
    seen, deadline_s = _file_versions(directory), time.process_time() + WATCH_S

    def check(*_: object) -> None:
        nonlocal seen, writes
        if (found := _file_versions(directory)) != seen:
            seen, writes = found, writes - 1
            if not writes:
                os.kill(os.getpid(), SIGKILL)
        if time.process_time() > deadline_s:
            sys.setprofile(None)

    sys.setprofile(check)
    try:
        yield
    finally:
        sys.setprofile(None)


def _file_versions(directory: Path) -> dict[Path, tuple[int, int]]:
    versions = {}
    with contextlib.suppress(OSError):  # another thread has removed a file
        for path in directory.rglob("*"):
            status = path.lstat()
            versions[path] = status.st_size, status.st_mtime_ns
    return versions
