"""Shares the only writing connection between batches of commands and one open transaction.

An open transaction is never committed: its statements run again in a command. It can therefore be
rolled back at any time, after which its client sends the statements again. A batch that changes
only the leases leaves the connection alone, and is stored with the next write.
"""

from __future__ import annotations

import sqlite3
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from consensus import Position
from consensus.errors import ReadFailed
from consensus.plugins import NeedsThread, attempt_deadline_s, unpatched
from consensus.runtime.system.files import when_available
from statemachines.sqlite.store import leases, pending, tables
from statemachines.sqlite.store.errors import is_statement_error, storage_errors
from statemachines.sqlite.store.leases import Queue
from statemachines.sqlite.store.writer import Writer

_WRITER_WAIT_S: Final = 1.0
_CHEAP_TRANSACTION_S: Final = 0.02


class Batches:
    """The position, leases and running batch of one database.

    Args:
        after_commit: runs while no other thread has the writer.

    Attributes:
        position: that of the last batch, which may not be stored yet.
        leases: the queue after the last batch.
        new_leases: the queue within the running batch.
        writes: counts the batches that may have changed the user's tables.
        open_transaction: the ticket and the number of writes of the open transaction. Use it
            within ``for_transaction``.
    """

    def __init__(self, writer: Writer, after_commit: Callable[[], None]) -> None:
        self._after_commit = after_commit
        self.writer = writer
        self.position = tables.read_position(writer.run)
        self.leases = self._stored_leases = tables.read_leases(writer.run)
        self.writes = 0
        self.is_running = False
        self.has_writer = False
        self.open_transaction: tuple[str, int] | None = None
        self._open_work_s = 0.0
        """For how long the statements of the open transaction have run."""
        self._lock = unpatched("_thread", "allocate_lock")()
        self._stored_index = self.position.index
        self._obsolete_index = 0
        self._pending: list[pending.Batch] = []
        self._pending_path = pending.path_beside(writer.path)
        self._wants_vacuum = False
        if found := pending.read(self._pending_path, self._stored_index):
            self._pending, self.leases = found
            self.position = self._pending[-1].position
        self.new_leases: Queue = self.leases
        self._vacuum_if_marked()

    @property
    def can_begin_anew_quickly(self) -> bool:
        """Whether rolling back the open transaction takes little time, and loses little work."""
        is_cheap = self.open_transaction is None or self._open_work_s < _CHEAP_TRANSACTION_S
        return is_cheap and self.writer.is_ready

    # -- Commands ------------------------------------------------------------------------------

    def begin(self) -> None:
        self.writer.is_interrupted = False
        self.is_running, self.new_leases = True, self.leases

    def take_writer(self, foreign_keys: bool | None = None) -> Writer:
        """Return the writer in the transaction of the batch, which begins at the first call."""
        if not self.has_writer:
            self._acquire()
            self.has_writer = True
            with self.writer.storage_errors():
                self._end_open_transaction()
                self.writer.begin(foreign_keys)
        return self.writer

    def request_vacuum(self) -> None:
        """Run VACUUM after the commit. A mark in the database repeats it after a crash."""
        with self.writer.storage_errors():
            tables.mark_vacuum(self.writer.run, is_due=True)
        self._wants_vacuum = True

    @property
    def must_end(self) -> bool:
        """Whether the batch must be committed before the next command.

        The commit of a lease's holder begins its own SQLite transaction, because ``PRAGMA
        foreign_keys`` has no effect within one.
        """
        return self.has_writer and (
            self.writer.must_commit
            or self._wants_vacuum
            or leases.holder(self.new_leases) is not None
        )

    def commit(self, position: Position | None, outcomes: bytes, obsolete_index: int) -> None:
        """End the batch. Without a position it is a command that a unit test has called."""
        # Thousands of batches that write nothing can wait here, so they are not copied each time.
        if self._pending and self._pending[0].position.index <= obsolete_index:
            self._pending = [each for each in self._pending if each.position.index > obsolete_index]
        ended = [] if position is None else [pending.Batch(position, outcomes)]
        self._obsolete_index = obsolete_index
        if self.has_writer:
            self._store(self._pending + ended, self.new_leases)
            self.writes += 1
            with self.writer.storage_errors():
                if self._wants_vacuum:
                    self._vacuum_if_marked()
                self._after_commit()
        else:
            self._pending += ended
        self.position, self.leases = position or self.position, self.new_leases

    def end(self) -> None:
        """Release the writer, and roll back what was not committed."""
        self.is_running = self._wants_vacuum = False
        if self.has_writer:
            try:
                with self.writer.storage_errors():
                    self.writer.rollback()
            finally:
                self.has_writer = False
                self._lock.release()

    # -- Between batches -----------------------------------------------------------------------

    def pending_outcomes(self) -> list[bytes]:
        return [batch.outcomes for batch in self._pending]

    def store_pending(self, *, interrupt: bool) -> None:
        """Store all batches in the database.

        Args:
            interrupt: also while a transaction has the lease. Any thread may call it then.
        """
        if not self._pending or not (interrupt or leases.holder(self.leases) is None):
            return
        self._acquire()
        try:
            with self.writer.storage_errors():
                self._end_open_transaction()
                try:
                    self.writer.begin()
                    self._store(self._pending, self.leases)
                finally:
                    self.writer.rollback()
                if not interrupt:
                    self._after_commit()
        finally:
            self._lock.release()

    def sync_pending(self) -> None:
        """Make the batches outside the database durable, after the database has been synced."""
        with storage_errors(self._pending_path):
            if self._pending:
                pending.write(self._pending_path, self._stored_index, self._pending, self.leases)
            else:
                self._pending_path.unlink(missing_ok=True)

    # -- Queries -------------------------------------------------------------------------------

    @contextmanager
    def for_transaction(self) -> Iterator[Writer]:
        """Lend the writer for statements of an open transaction."""
        if not (self._acquire_at_once() or self._lock.acquire(timeout=_WRITER_WAIT_S)):
            raise ReadFailed("the database is busy with a long statement")
        began_s = time.monotonic()
        try:
            yield self.writer
        except BaseException:
            with self.writer.storage_errors():
                self._end_open_transaction()
            raise
        finally:
            self._open_work_s += time.monotonic() - began_s
            self._lock.release()

    def begin_transaction(self, ticket: str, foreign_keys: bool | None) -> None:
        """Replace the open transaction with an empty one."""
        with self.writer.storage_errors():
            self._end_open_transaction()
            self.open_transaction, self._open_work_s = (ticket, 0), 0.0
            self.writer.begin(foreign_keys)
        self.writer.begin_command()

    def _acquire(self) -> None:
        """Take the writer; a running statement of an open transaction is interrupted."""
        if not self._acquire_at_once():
            self.writer.is_needed = True
            self._lock.acquire()
            self.writer.is_needed = False

    def _acquire_at_once(self) -> bool:
        """Take the writer if it is free. An attempt of the event loop never waits for it."""
        if self._lock.acquire(False):
            return True
        if attempt_deadline_s() is not None:
            raise NeedsThread
        return False

    def _end_open_transaction(self) -> None:
        if self.open_transaction is not None:
            self.open_transaction = None
            self.writer.rollback()

    def _store(self, batches: list[pending.Batch], queue: Queue) -> None:
        self.writer.store_batches(batches, self._obsolete_index)
        if queue != self._stored_leases:
            tables.write_leases(self.writer.run, queue)
        self.writer.commit()
        self._pending, self._stored_leases = [], queue
        if batches:
            self._stored_index = batches[-1].position.index

    def _vacuum_if_marked(self) -> None:
        """VACUUM can renumber rows, so all members run it between the same two commands."""
        if tables.is_vacuum_due(self.writer.run):
            try:
                when_available(self.writer.path, self.writer.vacuum)
            except sqlite3.Error as error:
                if not is_statement_error(error):
                    raise
            tables.mark_vacuum(self.writer.run, is_due=False)
