"""Derives the number of worker processes from the cores that this process may use."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from consensus.errors import ConfigError
from consensus.runtime.system.host import allowed_cores

CORES_PER_WORKER: Final = 4
AUTO_WORKERS_MAX: Final = 2
"""Two workers forward more requests than the main process can serve."""
WORKERS_MAX: Final = 64
PROCESS: Final = Path("/proc/self")
CGROUP_ROOT: Final = Path("/sys/fs/cgroup")


def usable_cores() -> int:
    """Return the number of cores, within the affinity mask and all CPU quotas."""
    cores = allowed_cores()
    for group in _cgroups():
        for names in (["cpu.max"], ["cpu.cfs_quota_us", "cpu.cfs_period_us"]):  # v2, v1
            with suppress(OSError, ValueError):  # Without a limit, the quota is "max" or -1.
                text = " ".join((group / name).read_text() for name in names)
                quota, period = map(int, text.split())
                if quota > 0:
                    cores = min(cores, quota // period)
    return cores


def _cgroups() -> Iterator[Path]:
    """Yield the directories of this process's cgroups and of their ancestors.

    The quota of a systemd slice or of a pod is in an ancestor.
    """
    yield from (CGROUP_ROOT, CGROUP_ROOT / "cpu")  # A container's own, even if /proc differs.
    with suppress(OSError, ValueError):
        own = {}
        for line in (PROCESS / "cgroup").read_text(errors="replace").splitlines():
            _, controllers, path = line.split(":", 2)
            if not controllers or "cpu" in controllers.split(","):
                own["cgroup" if controllers else "cgroup2"] = Path(path)
        for line in (PROCESS / "mountinfo").read_text(errors="replace").splitlines():
            root, mount_point = line.split()[3:5]
            group = own.get(line.partition(" - ")[2].partition(" ")[0])
            if group is not None and group.is_relative_to(root):
                below = group.relative_to(root)
                yield from (mount_point / each for each in (below, *below.parents))


def worker_count(setting: str) -> int:
    """Return the number of workers for the value of ``--workers``."""
    if setting.strip().lower() in ("", "auto"):
        return min(usable_cores() // CORES_PER_WORKER, AUTO_WORKERS_MAX)
    with suppress(ValueError):
        if 0 <= int(setting) <= WORKERS_MAX:
            return int(setting)
    raise ConfigError(f"--workers is {setting!r}; it must be auto, or from 0 to {WORKERS_MAX}")
