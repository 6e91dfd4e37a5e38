"""Starts and stops server processes whose output goes to a file."""

from __future__ import annotations

import os
import signal
import subprocess
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from consensus.runtime.system.processes import send_stop, start_process

STOP_TIMEOUT_S: Final = 10.0
LOG_TAIL_BYTES: Final = 4000


def spawn(
    command: Sequence[str],
    log: Path,
    environment: Mapping[str, str] | None = None,
    directory: Path | None = None,
    *,
    own_session: bool = True,
) -> subprocess.Popen[bytes]:
    """Start a process.

    Args:
        log: standard output and error are appended here.
        environment: added to that of this process.
        directory: its working directory.
        own_session: signals of the terminal, such as Ctrl-C, do not reach it.
    """
    with log.open("ab") as output:
        return start_process(
            command,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            env={**os.environ, **(environment or {})},
            cwd=directory,
            start_new_session=own_session,
        )


def stop_all(
    processes: Sequence[subprocess.Popen[bytes]],
    how: signal.Signals = signal.SIGTERM,
    timeout_s: float = STOP_TIMEOUT_S,
) -> None:
    """Send a signal to processes, paused ones included; kill those that do not end in time."""
    for process in processes:
        send_stop(process, how)
    deadline = time.monotonic() + timeout_s
    for process in processes:
        try:
            process.wait(max(0.0, deadline - time.monotonic()))
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


def log_tail(log: Path, size: int = LOG_TAIL_BYTES) -> str:
    """Return the last bytes of a log as text; nothing if it cannot be read."""
    try:
        with log.open("rb") as file:
            file.seek(max(0, file.seek(0, os.SEEK_END) - size))
            return file.read().decode(errors="replace")
    except OSError:
        return ""
