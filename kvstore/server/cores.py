"""Derives the number of worker processes from the cores that this process may use."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from consensus.errors import ConfigError

CORES_PER_WORKER: Final = 4
AUTO_WORKERS_MAX: Final = 2
"""Two workers forward more requests than the main process can serve."""
WORKERS_MAX: Final = 64
CPU_LIMIT_FILE: Final = Path("/sys/fs/cgroup/cpu.max")


def usable_cores() -> int:
    """Return the number of cores, within the affinity mask and the CPU limit of a container."""
    has_mask = hasattr(os, "sched_getaffinity")
    cores = len(os.sched_getaffinity(0)) if has_mask else os.cpu_count() or 1
    with suppress(OSError, ValueError):  # Without a limit, the quota is "max".
        quota, period = map(int, CPU_LIMIT_FILE.read_text().split())
        return min(cores, quota // period)
    return cores


def worker_count(setting: str) -> int:
    """Return the number of workers for the value of ``--workers``."""
    if setting.strip().lower() in ("", "auto"):
        return min(usable_cores() // CORES_PER_WORKER, AUTO_WORKERS_MAX)
    with suppress(ValueError):
        if 0 <= int(setting) <= WORKERS_MAX:
            return int(setting)
    raise ConfigError(f"--workers is {setting!r}; it must be auto, or from 0 to {WORKERS_MAX}")
