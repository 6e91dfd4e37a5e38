"""One open database file: its connections, checkpoints, snapshots and hashes."""

from __future__ import annotations

import contextlib
import sqlite3
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, InvalidStateError
from pathlib import Path
from typing import Any, Final

from consensus import StateSnapshot
from consensus.errors import DataDamaged, ReadFailed, StorageError
from consensus.plugins import (
    Flag,
    attempt_deadline_s,
    start_thread,
    sync_data,
    sync_directory,
    unpatched,
)
from consensus.runtime.system.files import is_shortage, when_available
from statemachines.sqlite.definitions import defined_names
from statemachines.sqlite.store import indexes, tables
from statemachines.sqlite.store.batches import Batches
from statemachines.sqlite.store.errors import Unreadable, storage_errors
from statemachines.sqlite.store.hashing import hash_tables
from statemachines.sqlite.store.pages import Files, PageSnapshot
from statemachines.sqlite.store.quick import QuickReads
from statemachines.sqlite.store.readers import OPEN_MAX, OpenRead, OpenReads
from statemachines.sqlite.store.session import Reader, SessionSettings, connect
from statemachines.sqlite.store.short import ShortStatements, can_be_stopped
from statemachines.sqlite.store.writer import Writer

CHECKPOINT_FRAMES: Final = 4_000
"""Growth of the write-ahead log after which it is copied to the database file."""
_OPEN_READS_CHECKPOINTS: Final = 16
"""The read transactions of clients are closed when they have prevented so many checkpoints."""
_READER_WAIT_MS_MAX: Final = 1_000
_IDLE_READERS_MAX: Final = 16
_CLOSE_WAIT_S: Final = 10.0
_EXPIRY_INTERVAL_S: Final = 60.0


def in_thread[T](function: Callable[[], T], result: Future[T] | None = None) -> Future[T]:
    """Run a function in a new thread. Cancelling the future does not stop it."""
    future: Future[T] = Future() if result is None else result

    def run() -> None:
        with contextlib.suppress(InvalidStateError):
            try:
                future.set_result(function())
            except Exception as error:
                future.set_exception(error)

    start_thread(run, "raftyard sqlite")
    return future


class Store:
    """A database file. It stays open until ``close`` was called and its last user has ended.

    Args:
        context_time: see ``Reader``.
        has_new_indexes: another thread has just rebuilt the indexes, as far as that is possible.
    """

    def __init__(
        self,
        path: Path,
        settings: SessionSettings,
        *,
        context_time: bool = False,
        has_new_indexes: bool = False,
    ) -> None:
        self.path = path
        self.failure: StorageError | None = None
        """Found outside of a command; the next batch raises it."""
        self._context_time = context_time
        self._lock = unpatched("_thread", "RLock")()
        self._users = 1
        self._is_closing = self._are_names_synced = False
        self._closed = Flag()
        self._readers: list[Reader] = []
        self._idle_readers: list[Reader] = []
        self.open_reads = OpenReads()
        self.quick_reads = QuickReads(path, settings)
        self.short_statements = ShortStatements(self._examine)
        self.next_commit_syncs = True
        """It may wait for the disk, because it ends a checkpoint or starts the log anew."""
        self._long_reads: set[sqlite3.Connection] = set()
        self._snapshots: set[StateSnapshot] = set()
        self._checkpoint: Future[None] | None = None
        self._expiry: Future[None] | None = None
        self._checkpoint_at = CHECKPOINT_FRAMES
        with storage_errors(path, settings.connect), contextlib.ExitStack() as on_error:
            if not path.exists():
                path.touch(0o600)
            self.writer = Writer(path, settings)
            self.writer.note_stop = self.short_statements.note_stop
            on_error.callback(self.writer.close)
            if not has_new_indexes:
                indexes.rebuild_for_these_versions(self.writer)
            self.batches = Batches(self.writer, self._limit_log)
            self.migrations = tables.read_migrations(self.writer.run)
            self._files = Files(path)
            on_error.pop_all()

    def read_migrations(self) -> None:
        """Update ``migrations`` after a commit, while the batch still has the writer."""
        if self.batches.has_writer:
            self.migrations = tables.read_migrations(self.writer.run)

    def _limit_log(self) -> None:
        """Keep the write-ahead log short, after a commit.

        Another thread copies most of the log. This one copies the rest, because SQLite starts the
        log anew only if all of it is copied and no query reads from it.
        """
        frames = self._files.frames().stop
        self._checkpoint_at = min(self._checkpoint_at, frames + CHECKPOINT_FRAMES)
        is_due = frames >= self._checkpoint_at
        self.next_commit_syncs = is_due or not frames or self._checkpoint is not None
        if attempt_deadline_s() is not None:  # the next commit runs in a thread if there is work
            return
        is_long = frames > _OPEN_READS_CHECKPOINTS * CHECKPOINT_FRAMES
        self._end_reads(self.open_reads.take_surplus(0 if is_long else OPEN_MAX))
        if self._checkpoint is None:
            if is_due:
                self._add_user()
                self._checkpoint = in_thread(self._copy_log)
        elif self._checkpoint.done():
            self._checkpoint.result()
            self._checkpoint, self._checkpoint_at = None, frames + CHECKPOINT_FRAMES
            if not self._long_reads and not self.open_reads:
                wait_ms = min(10 * frames // CHECKPOINT_FRAMES, _READER_WAIT_MS_MAX)
                self.writer.run(f"PRAGMA busy_timeout = {wait_ms}")
                self.writer.run("PRAGMA main.wal_checkpoint(RESTART)")
                self.writer.run("PRAGMA busy_timeout = 5000")

    def _copy_log(self) -> None:
        def copy() -> None:
            with contextlib.closing(connect(self.path)) as connection:
                connection.execute("PRAGMA checkpoint_fullfsync = ON")
                connection.execute("PRAGMA wal_checkpoint(PASSIVE)")

        try:
            when_available(self.path, copy)
            sync_data(self._files.database)  # otherwise the writer would wait for these pages
        finally:
            self._remove_user()

    def sync(self) -> None:
        """Make all commits durable. SQLite syncs the database file before it reuses the log."""
        self.batches.store_pending(interrupt=False)
        with storage_errors(self.path):
            sync_data(self._files.wal)
            if not self._are_names_synced:  # the files stay, and this needs a descriptor
                sync_directory(self.path.parent)
                self._are_names_synced = True
        self.batches.sync_pending()

    def outcomes(self) -> Iterator[bytes]:
        """Yield the outcomes of the stored batches."""
        with storage_errors(self.path), contextlib.closing(connect(self.path)) as connection:
            for (data,) in connection.execute(
                f"SELECT outcomes FROM {tables.BATCHES} WHERE outcomes NOT NULL"
            ):
                yield data
        yield from self.batches.pending_outcomes()

    def begin_read(self) -> Reader:
        """Return a connection in a read transaction; pass it to ``end_read`` afterwards."""
        reader = None
        try:
            reader = self._take_reader()
            with reader.storage_errors():
                reader.begin(self.writer.schema_changes)
        except BaseException as error:
            if reader is not None:
                self.end_read(reader)
            if is_shortage(error):
                raise ReadFailed(str(error)) from None
            raise
        return reader

    def end_read(self, reader: Reader) -> None:
        try:
            reader.end()
        finally:
            self.note_failure(reader.failure)
            if len(self._idle_readers) < _IDLE_READERS_MAX and not reader.is_spoiled:
                self._idle_readers.append(reader)
            else:
                self._readers.remove(reader)
                reader.close()
            self._remove_user()

    def _examine(self, sql: str, parameters: Any) -> Future[bool]:
        def examine() -> bool:
            reader = self.begin_read()
            try:  # SQLite may not compile a cached EXPLAIN again, so each schema has another text
                explain = f"EXPLAIN /* {self.writer.schema_changes} */ {sql}"
                program = reader.run(explain, parameters or ())
            finally:
                self.end_read(reader)
            return can_be_stopped(program, defined_names(reader.settings.define_functions))

        return in_thread(examine)

    def open_read(self) -> OpenRead:
        """Begin a snapshot for a client. The count of writes is taken first, so it is not ahead."""
        writes = self.batches.writes
        return OpenRead(self.begin_read(), writes, time.monotonic())

    def keep_read(self, read: OpenRead, name: str | None) -> str:
        """Leave a read transaction open for its client; return its name in ``open_reads``."""
        name = self.open_reads.keep(read, name)
        with self._lock:
            if self._expiry is None:
                self._expiry = in_thread(self._expire_reads)
        self._end_reads(self.open_reads.take_surplus(0 if self._is_closing else OPEN_MAX))
        return name

    def _expire_reads(self) -> None:
        """End abandoned read transactions also while no command and no other read arrives."""
        while not self._closed.wait(_EXPIRY_INTERVAL_S):
            self._end_reads(self.open_reads.take_surplus())

    def _end_reads(self, reads: list[OpenRead]) -> None:
        for read in reads:
            self.end_read(read.reader)

    def note_failure(self, error: Exception | None) -> None:
        """Let the next batch raise the error of a query if the file is damaged or unreadable."""
        if isinstance(error, DataDamaged | Unreadable):
            self.failure = error

    @contextlib.contextmanager
    def in_use(self) -> Iterator[None]:
        """Keep the connections open during a block."""
        self._add_user()
        try:
            yield
        finally:
            self._remove_user()

    def _take_reader(self) -> Reader:
        with self._lock:
            self._add_user()
            if self._idle_readers:
                return self._idle_readers.pop()
        try:
            with storage_errors(self.path):
                reader = Reader(self.path, self.writer.settings, context_time=self._context_time)
        except BaseException:
            self._remove_user()
            raise
        reader.note_stop = self.short_statements.note_stop
        self._readers.append(reader)
        return reader

    def snapshot(self) -> StateSnapshot:
        """Return the committed state as an SQLite file. No batch may be running."""
        self.batches.store_pending(interrupt=True)
        connection, sizes = self._begin_long_read()

        def end() -> None:
            self._snapshots.discard(snapshot)
            self._end_long_read(connection)

        snapshot = PageSnapshot(self._files, sizes[0], sizes[1], end)
        self._snapshots.add(snapshot)
        return snapshot

    def hashes(self) -> Future[dict[str, bytes]]:
        """Hash the committed state in another thread, while commands continue."""
        connection, _ = self._begin_long_read()
        result: Future[dict[str, bytes]] = Future()
        connection.set_progress_handler(lambda: self._is_closing or result.cancelled(), 20_000)

        def compute() -> dict[str, bytes]:
            try:
                with self.writer.storage_errors():
                    return hash_tables(connection)
            except (DataDamaged, Unreadable) as error:
                self.failure = error
                raise
            finally:
                self._end_long_read(connection)

        return in_thread(compute, result)

    def _begin_long_read(self) -> tuple[sqlite3.Connection, Any]:
        """Return a connection in a read transaction, and the size and number of pages."""
        if self.failure:
            raise self.failure
        with self.writer.storage_errors(), contextlib.ExitStack() as on_error:
            connection = self.writer.settings.connect(self.path)
            on_error.callback(connection.close)
            connection.execute("BEGIN")
            connection.execute("SELECT 1 FROM sqlite_master LIMIT 1").fetchall()
            sizes = [
                connection.execute(f"PRAGMA page_{each}").fetchone()[0]
                for each in ("size", "count")
            ]
            self._add_user()
            on_error.pop_all()
        self._long_reads.add(connection)
        return connection, sizes

    def _end_long_read(self, connection: sqlite3.Connection) -> None:
        connection.close()
        self._long_reads.discard(connection)
        self._remove_user()

    def retire(self) -> None:
        """Close the file when the running queries and snapshots have ended."""
        with self._lock:
            was_closing, self._is_closing = self._is_closing, True
        if not was_closing:
            self.writer.is_interrupted = True
            self._end_reads(self.open_reads.take_surplus(0))
            self._remove_user()

    def close(self) -> None:
        """End queries and snapshots, and close the file."""
        if not (self._is_closing or self.failure or self.batches.is_running):
            with contextlib.suppress(StorageError):  # the log or the pending file has the batches
                self.batches.store_pending(interrupt=True)
        for reader in list(self._readers):
            reader.is_interrupted = True
        for snapshot in list(self._snapshots):
            snapshot.release()
        self.retire()
        self._closed.wait(_CLOSE_WAIT_S)

    def _add_user(self) -> None:
        with self._lock:
            if self._is_closing:
                raise ReadFailed("the database was closed or replaced")
            self._users += 1

    def _remove_user(self) -> None:
        with self._lock:
            self._users -= 1
            if self._users:
                return
        self.quick_reads.close()
        for session in [*self._readers, self.writer]:
            session.close()
        self._files.close()
        self._closed.set()
