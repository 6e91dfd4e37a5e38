"""Defragmentation while the store is in use.

LMDB reuses free pages but does not return them to the file system. So a snapshot is copied into a
second file in slices. Entries that are applied meanwhile are also applied to the copy, which then
replaces the file in one rename. A kill at any moment leaves one file or the other.
"""

from __future__ import annotations

import time
from collections import deque
from contextlib import closing
from functools import partial
from types import GeneratorType
from typing import Final

from consensus.errors import StorageError
from consensus.types import Entry
from kvstore.apply.applier import RequestApplier
from kvstore.apply.persistence import COMMIT_RECORDS, Persistence
from kvstore.mvcc.reader import SLICE_S
from kvstore.mvcc.snapshot import (
    StoreSnapshot,
    load_steps,
    removed_on_error,
    temporary_path,
)
from kvstore.mvcc.steps import Steps, completion_steps, in_thread, result_steps
from kvstore.mvcc.store import Store

BACKLOG_BYTES_MAX: Final = 64 * 2**20
"""Bytes of commands that may wait for the copy; beyond it the defragmentation is cancelled."""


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


def rewrite_steps(persistence: Persistence, min_lease_ttl_s: int, backlog: Backlog) -> Steps[None]:
    """Copy the store, apply the backlog to the copy, and replace the store's file.

    The caller adds each entry that it applies meanwhile to ``backlog``.
    """
    store = persistence.store
    path = temporary_path(store.path.parent, "defragment")
    snapshot = StoreSnapshot(store)
    try:
        with closing(load_steps(path, snapshot.chunks(), None)) as steps:
            for step in steps:
                yield step
                backlog.check()
    finally:
        snapshot.release()
    opened = in_thread(partial(Store, path))

    def discard() -> None:
        opened.result().backend.close()

    with removed_on_error(path, discard):
        copy = yield from result_steps(opened)
        applier = RequestApplier(copy, min_lease_ttl_s)
        while backlog.entries or store.writing_in_slices or persistence.replacing:
            yield None
            yield from persistence.wait_replaced_steps()
            if not backlog.entries:
                yield from completion_steps(store.backend.committing)
            yield from _apply_backlog(applier, backlog)
        backlog.check()

    def complete() -> None:
        with removed_on_error(path, discard):
            copy.close()

    yield from persistence.replace_steps(path, prepare=complete)


def _apply_backlog(applier: RequestApplier, backlog: Backlog) -> Steps[None]:
    """Apply entries of the backlog to the copy for one slice of time, or one large write."""
    copy = applier.store
    deadline = time.perf_counter() + SLICE_S
    while backlog.entries and time.perf_counter() < deadline:
        entry = backlog.take()
        if entry.index <= copy.state.position.index:  # a large write, committed but not yet visible
            continue
        result = applier.apply(entry)
        if isinstance(result, GeneratorType):
            for _ in result:
                copy.backend.txn.changes.clear()  # Nobody reads the copy during a commit.
                yield None
        copy.set_position(entry)
        if copy.uncommitted >= COMMIT_RECORDS:
            copy.begin_commit(sync=False)
            yield from completion_steps(copy.backend.committing)
            copy.end_commit()
