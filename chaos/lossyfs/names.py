"""Creations, removals and renamings of files and directories that a crash can undo.

A change refers to its directories by their inodes, so it stays valid if they are renamed or
removed. Whatever loses its name is moved aside until that change is durable.
"""

from __future__ import annotations

import contextlib
import errno
import itertools
import os
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import attrs


class _Name(NamedTuple):
    directory_inode: int
    name: str


@attrs.frozen
class _Change:
    """A creation (``old`` is None), a removal (``new`` is None) or a renaming.

    ``replaced`` is where the file or directory is kept that lost its name.
    """

    old: _Name | None
    new: _Name | None
    inode: int
    replaced: Path | None = None

    @property
    def names(self) -> set[_Name]:
        return {name for name in (self.old, self.new) if name}


class UnsyncedNames:
    """The changes in their order. All paths are real paths. Not thread-safe."""

    def __init__(self, kept: Path) -> None:
        self._kept = kept
        self._numbers = itertools.count(1)
        self._changes: list[_Change] = []
        self._directories: dict[int, int] = {}
        """A descriptor for the inode of each directory with changes."""
        _delete(kept)
        kept.mkdir()

    def __len__(self) -> int:
        return len(self._changes)

    def created(self, path: str) -> None:
        self._changes.append(_Change(None, self._name_of(path), os.lstat(path).st_ino))

    def remove(self, path: str) -> None:
        inode = os.lstat(path).st_ino
        self._changes.append(_Change(self._name_of(path), None, inode, self._move_aside(path)))

    def rename(self, old: str, new: str) -> None:
        inode = os.lstat(old).st_ino
        replaced = self._move_aside(new) if os.path.lexists(new) else None
        os.rename(old, new)
        self._changes.append(_Change(self._name_of(old), self._name_of(new), inode, replaced))

    def sync_creation(self, inode: int) -> None:
        self._sync(lambda change: change.inode == inode and change.old is None)

    def sync_directory(self, path: str) -> None:
        inode = os.stat(path).st_ino
        self._sync(lambda change: any(name.directory_inode == inode for name in change.names))

    def crash(self, durable: int) -> None:
        """Undo all changes but the first ``durable`` ones."""
        for change in reversed(self._changes[durable:]):
            with contextlib.suppress(FileNotFoundError):  # Its directory was durably removed.
                self._undo(change)
        self._sync(lambda _: True)

    def _undo(self, change: _Change) -> None:
        if change.old and change.new:
            self._path_of(change.new).rename(self._path_of(change.old))
        elif change.new:
            _delete(self._path_of(change.new))
        name = change.new or change.old
        if change.replaced and name:
            change.replaced.rename(self._path_of(name))

    def _sync(self, is_synced: Callable[[_Change], bool]) -> None:
        """Make changes durable, with the earlier changes of their names, as a journal does."""
        durable_names: set[_Name] = set()
        remaining = []
        for change in reversed(self._changes):
            if is_synced(change) or change.names & durable_names:
                durable_names |= change.names
                if change.replaced:
                    _delete(change.replaced)
            else:
                remaining.append(change)
        self._changes = remaining[::-1]
        needed = {name.directory_inode for change in remaining for name in change.names}
        for inode in self._directories.keys() - needed:
            os.close(self._directories.pop(inode))

    def _move_aside(self, path: str) -> Path:
        if os.path.isdir(path) and os.listdir(path):
            raise OSError(errno.ENOTEMPTY, os.strerror(errno.ENOTEMPTY))
        return Path(path).rename(self._kept / str(next(self._numbers)))

    def _name_of(self, path: str) -> _Name:
        directory, name = os.path.split(path)
        inode = os.stat(directory).st_ino
        if inode not in self._directories:
            self._directories[inode] = os.open(directory, os.O_RDONLY)
        return _Name(inode, name)

    def _path_of(self, name: _Name) -> Path:
        return Path(f"/proc/self/fd/{self._directories[name.directory_inode]}", name.name)


def _delete(path: Path) -> None:
    if path.is_dir():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)
