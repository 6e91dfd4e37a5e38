"""Keeps the files of a machine whose state is discarded, because they may be the only copy.

The directory ``machines/NAME`` becomes ``machines/NAME.discarded/N``, where ``N`` counts from 1.
"""

from __future__ import annotations

import contextlib
import os
import shutil
from pathlib import Path
from typing import Final

from consensus.errors import DataDamaged
from consensus.machines.adapter import Adapter
from consensus.runtime.system.files import replace_file, sync_path
from consensus.storage.durable import sync_directory
from consensus.storage.kept_copies import SUFFIX, copies, next_copy

MACHINES_DIRECTORY: Final = "machines"


def machine_directory(directory: Path, name: str) -> Path:
    """Create the directory of a durable machine in a data directory, and return it."""
    path = directory / MACHINES_DIRECTORY / name
    if not path.is_dir():
        path.parent.mkdir(0o700, exist_ok=True)
        path.mkdir(0o700)
        sync_directory(path.parent)
        sync_directory(directory)
    return path


def set_aside(adapter: Adapter, directory: Path, *, is_open: bool = True) -> None:
    """Keep the files of a machine, and open the machine again. Call it before ``discard``.

    Args:
        directory: the argument of the machine's ``open_storage``.
        is_open: False if ``open_storage`` has failed.

    Raises:
        StorageError: the files cannot be kept.
    """
    if not (adapter.own.open_storage and directory.is_dir() and any(directory.iterdir())):
        return
    with contextlib.suppress(DataDamaged):
        if is_open and not adapter.position().index:
            return
    if adapter.own.close:
        adapter.own.close()
    with next_copy(directory) as kept:
        if directory.is_symlink() or os.path.ismount(directory):  # it must stay on that disk
            _copy(directory, kept)
        else:
            replace_file(directory, kept)
            directory.mkdir(0o700)
    with contextlib.suppress(DataDamaged):  # files that were copied are still there
        adapter.open_storage(directory)


def kept_directories(machines: Path) -> list[Path]:
    """Return the kept states in the directory of all machines, as far as it can be listed."""
    try:
        return [each for parent in sorted(machines.glob(f"*{SUFFIX}")) for each in copies(parent)]
    except OSError:  # a status must not fail
        return []


def _copy(source: Path, target: Path) -> None:
    try:
        shutil.copytree(source, target, symlinks=True, ignore=shutil.ignore_patterns("lost+found"))
    except OSError:
        shutil.rmtree(target, ignore_errors=True)
        raise
    for path in (*target.rglob("*"), target):
        if path.is_dir():
            sync_directory(path)
        elif path.is_file():
            sync_path(path)
