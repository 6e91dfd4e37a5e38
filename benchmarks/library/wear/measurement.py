"""Measures the writes between two checkpoints, and calculates those of the checkpoints."""

from __future__ import annotations

import os
import time
from pathlib import Path
from typing import Final, NamedTuple

from benchmarks.library.wear.device import written_bytes
from benchmarks.library.wear.systems import Servers
from consensus.engines.replay_cost import COST_RATIO, REPLAY_CPU_S_MIN
from consensus.member.checkpoint_rule import QUIET_BYTES_PER_S, Work
from consensus.storage.files import WRITE_AHEAD_BYTES

KEY_STEP: Final = 7919
"""A prime, so that consecutive commands change rows in different pages."""


class Writes(NamedTuple):
    """Bytes per second. ``checkpoints`` is None for a system without the checkpoint rule."""

    measured: float
    checkpoints: float | None = None
    checkpoint_bytes: int = 0


def checkpoint_rate(checkpoint: Work, commands: Work, seconds: float) -> float:
    """Return the bytes per second of such checkpoints, if such commands keep arriving."""
    by_size = QUIET_BYTES_PER_S + commands.size_bytes / seconds
    replay_s = max(REPLAY_CPU_S_MIN, COST_RATIO * checkpoint.time_s)
    return max(by_size, checkpoint.size_bytes * commands.time_s / seconds / replay_s)


def zeros_ahead(log_file: Path) -> int:
    """Return the size of the zeros that were written after the last entry of a log file."""
    with open(os.open(log_file, os.O_RDONLY | os.O_NOATIME), "rb", buffering=0) as file:
        if not os.fstat(file.fileno()).st_size:
            return 0
        # Reserved blocks would no longer count as a hole after the kernel has read them ahead.
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_RANDOM)
        end = file.seek(0, os.SEEK_HOLE)
        start = max(0, end - WRITE_AHEAD_BYTES)
        tail = os.pread(file.fileno(), end - start, start)
    return len(tail) - len(tail.rstrip(b"\0"))


def used_bytes(device: Path) -> int:
    """Return the device's writes, but count the log's zeros only when entries replace them.

    The log writes 1 MiB of zeros at a time, which would be 3 GB a day in a measurement of 30 s.
    """
    return written_bytes(device) - sum(map(zeros_ahead, device.glob("**/wal/*")))


def measure(servers: Servers, device: Path, rows: int, rate: int, seconds: int) -> Writes:
    """Send ``rate`` commands a second, each after the answer to the previous one."""
    servers.save()
    before, began_bytes, began_s = servers.rule_inputs(), used_bytes(device), time.monotonic()
    for number in range(rate * seconds):
        time.sleep(max(0, began_s + number / rate - time.monotonic()))
        servers.put((rate * seconds + number) * KEY_STEP % rows)
    time.sleep(max(0, began_s + seconds - time.monotonic()))
    # If the servers were too slow for the rate, all commands still count for the planned time.
    after, measured = servers.rule_inputs(), (used_bytes(device) - began_bytes) / seconds
    if not after:
        return Writes(measured)
    checkpoint, first, last = map(
        Work._make, (after["checkpoint"], before["commands"], after["commands"])
    )
    commands = Work(last.size_bytes - first.size_bytes, last.time_s - first.time_s)
    return Writes(measured, checkpoint_rate(checkpoint, commands, seconds), checkpoint.size_bytes)
