"""Defragmentation while the store is in use.

LMDB reuses free pages but does not return them to the file system. So a snapshot is copied into a
second file in slices. Entries that are applied meanwhile are also applied to the copy, which then
replaces the file in one rename. A kill at any moment leaves one file or the other.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Iterator
from pathlib import Path
from types import GeneratorType
from typing import Final

from consensus.errors import StorageError
from consensus.types import Entry
from kvstore.apply.applier import Applier
from kvstore.mvcc.reader import SLICE_S
from kvstore.mvcc.snapshot import StoreSnapshot, load_steps, remove_database
from kvstore.mvcc.store import Store

BACKLOG_BYTES_MAX: Final = 64 * 2**20
"""Bytes of commands that may wait for the copy; beyond it the defragmentation is cancelled."""

COPY_COMMIT_RECORDS: Final = 250
"""Changed records between two commits of the copy."""


class Backlog:
    """Entries that were applied to the store but not yet to its copy."""

    def __init__(self) -> None:
        self.entries: deque[Entry] = deque()
        self._bytes = 0
        self._cancelled = ""

    def add(self, entry: Entry) -> None:
        """Add an entry that was applied to the store."""
        if self._cancelled:
            return
        self._bytes += len(entry.command)
        self.entries.append(entry)
        if self._bytes > BACKLOG_BYTES_MAX:
            self.cancel("writes come faster than they can be copied; try again under less load")

    def take(self) -> Entry:
        """Remove and return the oldest entry."""
        entry = self.entries.popleft()
        self._bytes -= len(entry.command)
        return entry

    def cancel(self, reason: str) -> None:
        """Make the next ``check`` fail: the copy cannot reach the state of the store."""
        self._cancelled = reason
        self.entries.clear()

    def check(self) -> None:
        """Raise ``StorageError`` with the reason after ``cancel``."""
        if self._cancelled:
            raise StorageError(
                f"defragmentation was cancelled: {self._cancelled}. Nothing was changed"
            )


def rewrite_steps(
    store: Store, path: Path, min_lease_ttl_s: int, backlog: Backlog
) -> Iterator[None]:
    """Copy the store to ``path``, apply the backlog to the copy, and replace the store's file.

    The caller adds each entry that it applies meanwhile to ``backlog``.
    """
    snapshot = StoreSnapshot(store)
    try:
        for _ in load_steps(path, snapshot.chunks(), None):
            yield
            backlog.check()
    except StorageError:
        backlog.check()
        raise
    finally:
        snapshot.release()
    copy = Store(path)
    try:
        applier = Applier(copy, min_lease_ttl_s)
        while True:
            yield from _apply_backlog(applier, backlog)
            backlog.check()
            if not backlog.entries and not store.snapshots:  # a snapshot reads the old file
                break
            yield
        copy.close()
    except BaseException:
        copy.backend.close()
        remove_database(path)
        raise
    store.replace_file(path)


def _apply_backlog(applier: Applier, backlog: Backlog) -> Iterator[None]:
    """Apply entries of the backlog to the copy for one slice of time, or one large write."""
    copy = applier.store
    deadline = time.perf_counter() + SLICE_S
    while backlog.entries and time.perf_counter() < deadline:
        entry = backlog.take()
        result = applier.apply(entry)
        if isinstance(result, GeneratorType):
            yield from result
        copy.set_position(entry)
        if copy.uncommitted >= COPY_COMMIT_RECORDS:
            copy.commit()
