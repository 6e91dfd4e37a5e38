"""Ends a group of processes and removes their directory when this process ends, even by SIGKILL.

The guardian is this file, run as a program. It leads a process group, and reads from a pipe that
only its parent can write to. The kernel closes that pipe however the parent ends.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

REMOVALS_MAX: Final = 50
REMOVAL_PAUSE_S: Final = 0.1


class Guardian:
    """Kills ``process_group`` at its end. Signals of the terminal do not reach that group."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self.process_group = process.pid
        self._pipe = process.stdin

    def add_group(self, process_group: int) -> None:
        """Let the guardian also kill this process group."""
        if self._pipe is not None:
            self._pipe.write(b"%d\n" % process_group)
            self._pipe.flush()


@contextlib.contextmanager
def guarded(directory: Path) -> Iterator[Guardian]:
    """Yield a guardian, which ends with the block and then removes ``directory``."""
    command = [sys.executable, "-I", "-S", __file__, str(directory)]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, process_group=0) as guardian:
        try:
            yield Guardian(guardian)
        finally:
            guardian.communicate()


def _guard(directory: str) -> None:
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.SIG_IGN)
    groups = [os.getpid(), *map(int, sys.stdin.read().split())]
    if os.fork():  # a leader cannot leave its group, and would be killed before the removal
        return
    os.setsid()
    for group in groups:
        with contextlib.suppress(ProcessLookupError, PermissionError):  # all have ended
            os.killpg(group, signal.SIGKILL)
    for _ in range(REMOVALS_MAX):  # a dying process may still create a file
        shutil.rmtree(directory, ignore_errors=True)
        if not os.path.exists(directory):
            return
        time.sleep(REMOVAL_PAUSE_S)


if __name__ == "__main__":
    _guard(sys.argv[1])
