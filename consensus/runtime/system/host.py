"""The clock, the cores and the limits that the host gives this process."""

from __future__ import annotations

import contextlib
import os
import socket
import sys
import time
from pathlib import Path
from typing import Final

from consensus.runtime.system import IS_WINDOWS

with contextlib.suppress(ImportError):
    import resource

WINDOWS_SOCKETS_MAX: Final = 512
"""The number of sockets for which ``select`` can wait."""
MACOS_DESCRIPTORS_MAX: Final = 10_240

# On macOS, CLOCK_MONOTONIC counts a suspension, and ``time.monotonic`` does not.
_CLOCK: Final = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))


def uptime_s() -> float:
    """Return a monotonic time that includes suspensions of the host."""
    return time.monotonic() if _CLOCK is None else time.clock_gettime(_CLOCK)


def boot_id() -> str:
    """Return a text that changes when the host boots; "" if the system has none."""
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    except OSError:
        return ""


def process_scope() -> str:
    """Return where the id of this process is valid: the host's name, and on Linux its namespace."""
    try:
        return f"{socket.gethostname()} {os.readlink('/proc/self/ns/pid')}"
    except OSError:
        return socket.gethostname()


def allowed_cores() -> int:
    """Return the number of cores in the affinity mask of this process."""
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


def load_per_core() -> float:
    """Return the load average of the last minute for one core. Windows has none, and gives 0."""
    return os.getloadavg()[0] / (os.cpu_count() or 1) if hasattr(os, "getloadavg") else 0.0


def descriptor_limit() -> int:
    """Return how many files and sockets this process can use."""
    return WINDOWS_SOCKETS_MAX if IS_WINDOWS else _soft_limit(resource.RLIMIT_NOFILE)


def address_space_limit() -> int:
    """Return how many bytes this process can map."""
    return sys.maxsize if IS_WINDOWS else _soft_limit(resource.RLIMIT_AS)


def _soft_limit(kind: int) -> int:
    limit, _ = resource.getrlimit(kind)
    return sys.maxsize if limit == resource.RLIM_INFINITY else limit


def raise_fd_limit() -> None:
    """Raise the soft limit of descriptors to the hard limit."""
    if IS_WINDOWS:
        return
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    for limit in hard, max(soft, MACOS_DESCRIPTORS_MAX):  # macOS can refuse its own hard limit
        with contextlib.suppress(OSError, ValueError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
            return
