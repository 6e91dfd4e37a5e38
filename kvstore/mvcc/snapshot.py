"""Snapshots: the store as a stream of bytes, and a new database file from such a stream.

A snapshot is an LMDB read transaction and a copy of the uncommitted changes. LMDB reuses no page
that was freed since it began, so its age is limited.
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import wait
from contextlib import contextmanager
from functools import partial
from itertools import repeat
from pathlib import Path
from typing import Final

from consensus.errors import StorageError
from consensus.statemachine import StateSnapshot
from consensus.storage.durable import sync_directory
from consensus.types import Position
from kvstore.mvcc.backend import TABLES, Backend, lmdb_errors
from kvstore.mvcc.batches import read_rows
from kvstore.mvcc.blocks import Blocks
from kvstore.mvcc.missing import OUT_OF_ORDER
from kvstore.mvcc.reader import BATCH_RECORD_BYTES
from kvstore.mvcc.records import Damaged
from kvstore.mvcc.state import STATE_KEY, StoreState
from kvstore.mvcc.steps import Steps, in_thread, result_steps
from kvstore.mvcc.store import Store
from kvstore.mvcc.stream import LONG_TABLE, Row, decode_stream, encode_stream, invalid_snapshot

SNAPSHOT_AGE_MAX_S: Final = 600.0

BATCH_ROWS: Final = 1024

RESTORE_COMMIT_BYTES: Final = 4 * 2**20
"""Bytes loaded between two commits of the new file."""

REMOVAL_WAIT_S: Final = 0.1
"""Longest time that a failed operation waits for the removal of its file."""

LOCK_SUFFIX: Final = "-lock"


class StoreSnapshot(StateSnapshot):
    """The state of a store when this object was created, including uncommitted changes."""

    def __init__(self, store: Store) -> None:
        self._backend = store.backend
        self._txn = store.freeze()
        self._tables = store.backend.tables
        self._created_s = time.monotonic()

    def chunks(self) -> Iterator[bytes]:
        """Yield the stream, until the snapshot is too old."""
        with lmdb_errors(self._backend.path):
            for piece in encode_stream(self.rows()):
                if time.monotonic() - self._created_s > SNAPSHOT_AGE_MAX_S:
                    raise StorageError(
                        f"a snapshot was not written within {SNAPSHOT_AGE_MAX_S:.0f} s and was "
                        "aborted: it keeps the database from reusing space. Check the disk or the "
                        "link"
                    )
                yield piece

    def rows(self, tables: Iterable[bytes] = TABLES) -> Iterator[Row]:
        """Yield the rows of tables, verified: other members must not receive damaged ones."""
        for table in tables:
            number = TABLES.index(table)
            if table == LONG_TABLE:
                yield from self._long_rows(number)
                continue
            for names, values in self.batches(table):
                yield from zip(repeat(number), names, values)

    def batches(self, table: bytes) -> Iterator[tuple[list[bytes], list[bytes]]]:
        """Yield the names and the verified values of a table other than ``LONG_TABLE``."""
        last, rows, more = b"", 0, True
        while more:
            with self._txn.cursor(self._tables[table]) as cursor:
                names, values, more = read_rows(
                    cursor, table.decode(), last + b"\0", None, BATCH_ROWS, BATCH_RECORD_BYTES
                )
            if names:
                last, rows = names[-1], rows + len(names)
                yield names, values
        self._check_count(table, last, rows)

    def _long_rows(self, number: int) -> Iterator[Row]:
        """Their checksums cover whole keys, so only their order is verified."""
        last, rows = b"", 0
        with self._txn.cursor(self._tables[LONG_TABLE]) as cursor:
            for name, value in cursor:
                if name <= last:
                    raise Damaged("long", name, OUT_OF_ORDER)
                last, rows = name, rows + 1
                yield number, name, value
        self._check_count(LONG_TABLE, last, rows)

    def _check_count(self, table: bytes, last: bytes, rows: int) -> None:
        if rows != self._txn.count(self._tables[table]):
            raise Damaged(table.decode(), last, "rows after it are missing")

    def release(self) -> None:
        """End the read transaction."""
        self._backend.release(self._txn)


def temporary_path(directory: Path, purpose: str) -> Path:
    """Return a new name for a database: a thread may still be removing the previous one."""
    return directory / f"{purpose}-{secrets.token_hex(4)}.mdb"


def load_steps(path: Path, chunks: Iterable[bytes], position: Position | None) -> Steps[None]:
    """Write a snapshot's stream into a new database at ``path``, durable at the end.

    ``position`` is its log position; None keeps the snapshot's own.
    """
    opened = in_thread(partial(Backend, path))
    with removed_on_error(path, lambda: opened.result().close()):
        backend = yield from result_steps(opened)
        with lmdb_errors(path):
            yield from _load_rows(backend, decode_stream(chunks))
            state = StoreState.decode(backend.get_meta(STATE_KEY))
            yield from Blocks(backend).build_steps(state.revision)
            if position is not None:
                state.position = position
                backend.put_meta(STATE_KEY, state.encode())
        yield from backend.commit_steps(sync=True)
        yield from result_steps(in_thread(backend.close))


def _load_rows(backend: Backend, rows: Iterable[Row | None]) -> Steps[None]:
    pending = 0
    for row in rows:
        if row is None:
            yield None
            continue
        number, name, value = row
        # Appending fills each page. In a new database only the meta table has rows already.
        table = TABLES[number]
        append = table != b"meta"
        if not backend.txn.base.put(name, value, True, True, append, backend.tables[table]):
            raise invalid_snapshot("its rows are not in order")
        pending += len(name) + len(value)
        if pending > RESTORE_COMMIT_BYTES:
            pending = 0
            yield from backend.commit_steps()


@contextmanager
def removed_on_error(path: Path, close: Callable[[], None] = lambda: None) -> Iterator[None]:
    """Close and remove a database in a thread if the block does not complete."""

    def remove() -> None:
        try:
            close()
        finally:
            remove_database(path)

    try:
        yield
    except BaseException:
        wait([in_thread(remove)], REMOVAL_WAIT_S)
        raise


def replace_database(path: Path, replacement: Path | None) -> Backend:
    """Replace a database atomically by a closed or an empty one, and open that.

    The old database may stay open, because the new one has another lock file.
    """
    try:
        if replacement is None:
            path.unlink(missing_ok=True)
        else:
            replacement.replace(path)
            remove_database(replacement)
        path.with_name(path.name + LOCK_SUFFIX).unlink(missing_ok=True)
        sync_directory(path.parent)
    except OSError as error:
        raise StorageError(f"{path} cannot be replaced: {error.strerror}") from error
    return Backend(path)


def remove_database(path: Path) -> None:
    """Remove a database file and its lock file, if they exist."""
    for name in (path.name, path.name + LOCK_SUFFIX):
        path.with_name(name).unlink(missing_ok=True)
