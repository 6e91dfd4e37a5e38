"""Creates a data directory atomically, also in an existing empty directory.

The directory may be a mounted volume, which cannot be replaced. The data is therefore written to
``restore.part`` inside it and renamed to ``member``. Servers refuse to start on an interrupted
restore (``kvstore.server.datadir``); the next restore replaces it.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from consensus.storage.durable import lock_file, sync_directory, unlock_file
from kvstore.cli.kvctl.failures import Failure
from kvstore.server.datadir import RESTORE_PART

_IGNORED: Final = frozenset({RESTORE_PART, "lost+found"})
"""Names that an empty directory may contain; new volumes have the second."""

_LOCK: Final = "lock"


@contextmanager
def new_data_directory(target: Path) -> Iterator[Path]:
    """Yield a directory whose content is moved to ``target`` at the end.

    If the body fails, ``target`` is unchanged.

    Raises:
        Failure: ``target`` is not an empty directory.
        StorageError: another restore into it is running.
        OSError: it cannot be written.
    """
    _refuse_unless_empty(target)
    exists = target.exists()
    part = target / RESTORE_PART
    part.mkdir(parents=True, exist_ok=True)
    lock = lock_file(
        part / _LOCK,
        subject=f"data directory {target}",
        advice="it restores a backup there: wait until it has finished",
    )
    try:
        _refuse_unless_empty(target)
        for left in part.iterdir():
            if left.name != _LOCK:
                shutil.rmtree(left)
        building = part / "new"
        building.mkdir()
        yield building
        # The files of a plugin engine come first, because ``member`` completes the restore.
        for path in set(building.iterdir()) - {building / "member"}:
            path.rename(target / path.name)
            sync_directory(target)
        (building / "member").rename(target / "member")
        sync_directory(target)
        if not exists:
            sync_directory(target.parent)
    finally:
        shutil.rmtree(part, ignore_errors=True)
        unlock_file(lock)
        if not exists:
            with suppress(OSError):  # not empty after a successful restore
                target.rmdir()


def _refuse_unless_empty(target: Path) -> None:
    try:
        names = sorted({each.name for each in target.iterdir()} - _IGNORED)
    except FileNotFoundError:
        return
    except OSError as error:
        raise Failure(f'data-dir "{target}" cannot be used: {error.strerror}') from None
    if names:
        raise Failure(
            f'data-dir "{target}" exists and is not empty ({names[0]} is in it): give another, or '
            "empty it if what it holds is not needed"
        )
