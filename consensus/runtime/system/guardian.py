"""A program that ends a group of processes and removes their directory when its parent ends.

It leads the process group, and reads further groups from a pipe that only its parent can write to.
The kernel closes that pipe however the parent ends. On Windows, a job object ends the processes.
It runs without ``site``, so it imports only the standard library.
"""

import contextlib
import os
import shutil
import signal
import sys
import time
from typing import Final

REMOVALS_MAX: Final = 50
REMOVAL_PAUSE_S: Final = 0.1


def _guard(directory: str) -> None:
    if sys.platform == "win32":
        sys.stdin.read()
    else:
        _end_groups(signal.SIGKILL if directory else signal.SIGTERM)
    if directory:
        _remove(directory)


def _end_groups(how: signal.Signals) -> None:
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.SIG_IGN)
    groups = [os.getpid(), *map(int, sys.stdin.read().split())]
    if os.fork():  # a leader cannot leave its group, and would be killed before the removal
        sys.exit()
    os.setsid()
    for group in groups:
        with contextlib.suppress(ProcessLookupError, PermissionError):  # all have ended
            os.killpg(group, how)


def _remove(directory: str) -> None:
    for _ in range(REMOVALS_MAX):  # a dying process may still create a file
        shutil.rmtree(directory, ignore_errors=True)
        if not os.path.exists(directory):
            return
        time.sleep(REMOVAL_PAUSE_S)


if __name__ == "__main__":
    _guard(sys.argv[1])
