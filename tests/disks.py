"""A small file system that a test can fill, and the files of a member that runs."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.interop import unavailable


@contextmanager
def small_disk(path: Path, size_bytes: int = 65536, inodes: int = 0) -> Iterator[Path]:
    """Mount a tmpfs of this size; skip the test where that is not allowed."""
    path.mkdir()
    options = f"size={size_bytes},nr_inodes={inodes}"  # 0 is no limit
    mount = ["mount", "-t", "tmpfs", "-o", options, "tmpfs", str(path)]
    done = subprocess.run(mount, capture_output=True, text=True, timeout=10, check=False)
    if done.returncode:
        unavailable(f"cannot mount a tmpfs: {done.stderr.strip()}")
    try:
        yield path
    finally:
        subprocess.run(["umount", "--lazy", str(path)], timeout=10, check=True)


def fill(disk: Path) -> Path:
    """Write a file until the disk is full; delete it to make room."""
    path = disk / "filler"
    with path.open("wb", buffering=0) as file:
        try:
            while True:
                file.write(bytes(4096))
        except OSError:
            return path


def read_files(directory: Path) -> dict[Path, bytes | None]:
    """Return the files as they were at one moment, by relative path. A directory has None.

    A running member replaces files at any time, so they are read until two readings agree.
    """
    earlier, deadline = None, time.monotonic() + 60
    while time.monotonic() < deadline:
        with suppress(FileNotFoundError):
            files = {
                path.relative_to(directory): None if path.is_dir() else path.read_bytes()
                for path in sorted(directory.rglob("*"))
            }
            if files == earlier:
                return files
            earlier = files
    raise AssertionError(f"the files in {directory} never stop changing")


def copy_running(directory: Path, copy: Path) -> Path:
    """Copy the directory of a running member, as a crash of its process would leave it."""
    copy.mkdir()
    for path, data in read_files(directory).items():
        if data is None:
            (copy / path).mkdir()
        else:
            (copy / path).write_bytes(data)
    return copy
