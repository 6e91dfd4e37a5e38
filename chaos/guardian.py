"""A watchdog process that kills the children of this process and removes its mounts when it dies.

A killed test run (SIGKILL, out of memory) cannot clean up. The guardian holds the reading end of a
pipe, which the kernel closes when the run ends for any reason. All processes that the run starts,
directly or not, inherit an environment variable with a random token; the guardian kills every
process that has the token. Its own environment lacks the tokens of outer runs, so that it survives
long enough to remove the mounts of its own run.

``PR_SET_PDEATHSIG`` does not work here: it is bound to the thread that starts a child, and thread
pools end their threads before the run ends.
"""

from __future__ import annotations

import atexit
import contextlib
import os
import secrets
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import Final

from chaos.lossyfs.mounts import unmount_lazily

VARIABLE: Final = "RAFTYARD_CHAOS_RUN"
"""Environment variable with the tokens of the run and all outer runs, joined by ":"."""

SCAN_INTERVAL_S: Final = 0.05
EMPTY_SCANS: Final = 3
"""Scans in a row that must find no process: a process that is just starting appears late."""

CLEANUP_TIMEOUT_S: Final = 10.0
_FINISHED: Final = b"finished"

_lock = threading.Lock()
_pipe: int | None = None
_owner = 0


def start() -> None:
    """Start the guardian of this process, if it does not run yet. Thread-safe.

    Raises:
        OSError: the guardian cannot be started.
    """
    global _pipe, _owner
    with _lock:
        if _pipe is not None and _owner == os.getpid():
            return
        token = secrets.token_hex(16)
        outer = os.environ.get(VARIABLE, "")
        reading, writing = os.pipe()
        environment = {name: value for name, value in os.environ.items() if name != VARIABLE}
        try:
            process = subprocess.Popen(
                [sys.executable, "-m", "chaos.guardian", token],
                stdin=reading,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                cwd=Path(__file__).parents[1],
                env=environment,
                start_new_session=True,
            )
        except OSError:
            os.close(writing)
            raise
        finally:
            os.close(reading)
        os.environ[VARIABLE] = f"{outer}:{token}" if outer else token
        _pipe, _owner = writing, os.getpid()
        atexit.register(_finish, process, writing, _owner)


def register_mount(mountpoint: Path) -> None:
    """Have the guardian remove a mount if this process dies. Call it before mounting.

    Raises:
        OSError: the guardian cannot be started, or has ended.
    """
    start()
    assert _pipe is not None
    os.write(_pipe, os.fsencode(mountpoint.resolve()) + b"\n")


def _finish(process: subprocess.Popen[bytes], pipe: int, owner: int) -> None:
    """End the guardian. It cleans up only after an uncaught exception."""
    if os.getpid() != owner:
        return  # a forked child
    if not hasattr(sys, "last_value"):
        with contextlib.suppress(OSError):
            os.write(pipe, _FINISHED + b"\n")
    os.close(pipe)
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait(CLEANUP_TIMEOUT_S)


def processes_with(token: str) -> list[int]:
    """Return the pids of all other processes that inherited a token."""
    pids = [int(entry.name) for entry in os.scandir("/proc") if entry.name.isdigit()]
    return [pid for pid in pids if pid != os.getpid() and _has_token(pid, token)]


def _has_token(pid: int, token: str) -> bool:
    try:
        environment = Path(f"/proc/{pid}/environ").read_bytes()
    except OSError:
        return False
    prefix = f"{VARIABLE}=".encode()
    return any(one.startswith(prefix) and token.encode() in one for one in environment.split(b"\0"))


def _kill(pid: int, token: str) -> None:
    """Kill a process; the pidfd excludes a new process with the same pid."""
    with contextlib.suppress(OSError):
        if not (hasattr(os, "pidfd_open") and hasattr(signal, "pidfd_send_signal")):
            if _has_token(pid, token):  # a Python that was built for old kernels, as conda's is
                os.kill(pid, signal.SIGKILL)
            return
        handle = os.pidfd_open(pid)
        try:
            if _has_token(pid, token):
                signal.pidfd_send_signal(handle, signal.SIGKILL)
        finally:
            os.close(handle)


def _kill_all(token: str) -> None:
    deadline = time.monotonic() + CLEANUP_TIMEOUT_S
    empty = 0
    while empty < EMPTY_SCANS and time.monotonic() < deadline:
        pids = processes_with(token)
        for pid in pids:
            _kill(pid, token)
        empty = 0 if pids else empty + 1
        time.sleep(SCAN_INTERVAL_S)


def main() -> None:
    """Run the guardian: wait until standard input ends, then clean up."""
    lines = sys.stdin.buffer.read().splitlines()
    if _FINISHED in lines:
        return
    _kill_all(sys.argv[1])
    for mountpoint in lines:
        with contextlib.suppress(OSError, subprocess.TimeoutExpired):
            unmount_lazily(Path(os.fsdecode(mountpoint)))


if __name__ == "__main__":
    main()
