"""Reads the resources of a member from Linux."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from consensus.launcher.cluster import MemberProcess

RESOURCES: Final = {
    "memory_mib": "resident memory, MiB",
    "disk_mib": "data directory, MiB",
    "threads": "threads",
    "descriptors": "descriptors",
}


class Usage(NamedTuple):
    """What one member uses after a number of calls."""

    member: str
    calls: int
    memory_mib: float
    peak_memory_mib: float
    disk_mib: float
    threads: int
    descriptors: int


def usage_of(member: MemberProcess, calls: int) -> Usage:
    assert member.process is not None
    process = Path(f"/proc/{member.process.pid}")
    status = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
    return Usage(
        member.name,
        calls,
        memory_mib=int(status["VmRSS"].split()[0]) / 1024,
        peak_memory_mib=int(status["VmHWM"].split()[0]) / 1024,
        disk_mib=_disk_bytes(member.data) / 2**20,
        threads=int(status["Threads"]),
        descriptors=len(list((process / "fd").iterdir())),
    )


def _disk_bytes(directory: Path) -> int:
    blocks = {}  # by inode, so that hard links count once
    for parent, _, names in os.walk(directory):
        for name in names:
            with suppress(FileNotFoundError):
                status = Path(parent, name).stat()
                blocks[status.st_ino] = status.st_blocks
    return 512 * sum(blocks.values())
