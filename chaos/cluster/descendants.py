"""Finds all processes of a program, also those that have left its process group.

For example, each connection of PostgreSQL has a process with its own session. Such a process is
found by its parent. An orphan is found by a variable that it has inherited, or by its standard
output, because a server that sets its process title overwrites its variables.
"""

from __future__ import annotations

import contextlib
import os
import signal
from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path
from typing import Final

TOKEN_VARIABLE: Final = "CHAOS_PROCESS"
READ_BYTES_MAX: Final = 120_000


def stop_program(group: int, token: str, log_path: Path) -> set[int]:
    """Send SIGSTOP to all processes of a program, and return their pids."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(group, signal.SIGSTOP)
    stopped: set[int] = set()
    # A process can fork until it is stopped.
    while found := _processes_of(group, token, log_path) - stopped:
        send_signal(found, signal.SIGSTOP)
        stopped |= found
    return stopped


def send_signal(pids: Iterable[int], number: signal.Signals) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.kill(pid, number)


def _processes_of(group: int, token: str, log_path: Path) -> set[int]:
    variable = f"{TOKEN_VARIABLE}={token}".encode()
    output = str(log_path.resolve())
    children: defaultdict[int, list[int]] = defaultdict(list)
    pending: list[int] = []
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with contextlib.suppress(OSError, ValueError):  # The process has ended.
            _, parent, its_group, *_ = _read(pid, "stat").rpartition(b")")[2].split()
            children[int(parent)].append(pid)
            is_marked = int(its_group) == group or variable in _read(pid, "environ")
            if is_marked or os.readlink(f"/proc/{pid}/fd/1") == output:
                pending.append(pid)
    found: set[int] = set()
    while pending:
        pid = pending.pop()
        found.add(pid)
        pending += children.pop(pid, ())
    return found


def _read(pid: int, name: str) -> bytes:
    """Read with few system calls: after each, this thread waits for the busy event loop."""
    descriptor = os.open(f"/proc/{pid}/{name}", os.O_RDONLY)
    try:
        return os.read(descriptor, READ_BYTES_MAX)
    finally:
        os.close(descriptor)
