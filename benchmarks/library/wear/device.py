"""A file system whose block device counts the writes of one server and of nothing else.

``/proc/PID/io`` is no substitute. ``wchar`` omits the journal and the rounding to blocks, and
``write_bytes`` counts a whole folio of the page cache each time that a part of it becomes dirty.
"""

from __future__ import annotations

import os
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

from benchmarks.common.interrupts import held_back
from benchmarks.common.processes import GroupFailed

IMAGE_BYTES: Final = 4 * 2**30
SECTOR_BYTES: Final = 512
_SECTORS_WRITTEN: Final = 6
"""The column in the device's ``stat`` file."""


@contextmanager
def own_device(parent: Path | None = None) -> Iterator[Path]:
    """Yield an empty directory in ``parent``, or else in a new ext4 on a loop device."""
    with ExitStack() as cleanup:
        if parent is None:
            parent = _new_directory(cleanup, None)
            with (image := _new_directory(cleanup, None) / "image").open("wb") as file:
                file.truncate(IMAGE_BYTES)
            # Otherwise the kernel initializes these parts during the measurement.
            _run("mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0", image)
            with held_back():
                _run("mount", "-o", "loop", image, parent)
                cleanup.callback(_run, "umount", "--lazy", parent)
        written_bytes(parent)  # fails before any server has started
        yield _new_directory(cleanup, parent)


def written_bytes(directory: Path) -> int:
    """Flush the directory's file system, and return what its device has written so far."""
    _run("sync", "--file-system", directory)
    number = directory.stat().st_dev
    counters = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}/stat")
    if not counters.exists():
        raise GroupFailed(f"Linux has no counters for the device of {directory}")
    return int(counters.read_text("ascii").split()[_SECTORS_WRITTEN]) * SECTOR_BYTES


def _new_directory(cleanup: ExitStack, parent: Path | None) -> Path:
    temporary = tempfile.TemporaryDirectory(prefix="raftyard-wear-", dir=parent)
    path = Path(cleanup.enter_context(temporary))
    path.chmod(0o711)  # PostgreSQL may run as another user
    return path


def _run(*command: str | Path) -> None:
    try:
        subprocess.run(command, check=True, capture_output=True, text=True)
    except (OSError, subprocess.CalledProcessError) as error:
        reason = str(getattr(error, "stderr", error)).strip()
        raise GroupFailed(
            f"{command[0]} has failed: {reason}\nA loop device needs Linux, root and mkfs.ext4. "
            "Otherwise pass --directory on a device that nothing else writes to."
        ) from None
