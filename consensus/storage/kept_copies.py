"""Keeps a file or directory whose state is discarded, because it may be the only copy.

A directory ``NAME`` becomes ``NAME.discarded/N``, where ``N`` counts from 1. A file is moved into
a new directory of that name.
"""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from consensus.errors import StorageError
from consensus.runtime.logs import get_logger
from consensus.runtime.system.files import matching_files, replace_file
from consensus.storage.durable import make_directory, sync_directory

log = get_logger(__name__)

SUFFIX: Final = ".discarded"


def set_file_aside(path: Path) -> None:
    """Keep a file, if it exists; raise ``StorageError`` if that fails."""
    if matching_files(path.parent, path.name):
        with next_copy(path) as kept:
            kept.mkdir(0o700)
            replace_file(path, kept / path.name)
            sync_directory(kept)


@contextlib.contextmanager
def next_copy(path: Path) -> Iterator[Path]:
    """Yield the unused name under which the block keeps ``path``, and make that name durable."""
    parent = path.with_name(path.name + SUFFIX)
    try:
        make_directory(parent)
        kept = parent / str(max((int(each.name) for each in copies(parent)), default=0) + 1)
        yield kept
        sync_directory(parent)
        sync_directory(path.parent)
    except OSError as error:
        raise StorageError(
            f"the files in {path} cannot be kept in {parent}: {error}. Make room, or move them "
            "away, and start the member again"
        ) from error
    log.warning("the files of a discarded state are kept", directory=str(kept))


def copies(parent: Path) -> list[Path]:
    """Return the copies in ``NAME.discarded``, the oldest first."""
    numbered = (each for each in matching_files(parent, "*") if each.name.isdecimal())
    return sorted(numbered, key=lambda each: int(each.name))


def prune(*directories: Path) -> None:
    """Delete all but the first and the last copy of each name in these directories. It blocks.

    Call it only when the member has the current state of its group.
    """
    with contextlib.suppress(OSError):  # the next call deletes them
        for directory in directories:
            for parent in directory.glob(f"*{SUFFIX}"):
                for each in copies(parent)[1:-1]:
                    shutil.rmtree(each, ignore_errors=True)
