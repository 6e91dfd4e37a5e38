"""Snapshots: the store as a stream of bytes, and a new database file from such a stream.

A snapshot is an LMDB read transaction. LMDB reuses no page that was freed since it began, so its
age is limited.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from consensus.errors import StorageError
from consensus.statemachine import StateSnapshot
from consensus.types import Position
from kvstore.mvcc.backend import TABLES, Backend, lmdb_errors
from kvstore.mvcc.blocks import Blocks
from kvstore.mvcc.missing import OUT_OF_ORDER
from kvstore.mvcc.records import Damaged, verify_checksum
from kvstore.mvcc.state import STATE_KEY, StoreState
from kvstore.mvcc.store import Store
from kvstore.mvcc.stream import LONG_TABLE, Row, decode_stream, encode_stream, invalid_snapshot

SNAPSHOT_AGE_MAX_S: Final = 600.0

RESTORE_COMMIT_BYTES: Final = 2**20
"""Bytes loaded between two commits of the new file, so that each step is short."""

LOCK_SUFFIX: Final = "-lock"


class StoreSnapshot(StateSnapshot):
    """The state of a store when this object was created, including uncommitted changes."""

    def __init__(self, store: Store) -> None:
        store.commit()
        store.snapshots += 1
        self._store = store
        self._txn = store.backend.env.begin()
        self._tables = store.backend.tables
        self._created_s = time.monotonic()

    def chunks(self) -> Iterator[bytes]:
        """Yield the stream, until the snapshot is too old."""
        with lmdb_errors(self._store.path):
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
            label = table.decode()
            last = b""
            rows = 0
            with self._txn.cursor(db=self._tables[table]) as cursor:
                for name, value in cursor:
                    if name <= last:
                        raise Damaged(label, name, OUT_OF_ORDER)
                    if table != LONG_TABLE:  # its checksums cover whole keys
                        verify_checksum(label, name, value)
                    last = name
                    rows += 1
                    yield number, name, value
            if rows != self._txn.stat(self._tables[table])["entries"]:
                raise Damaged(label, last, "rows after it are missing")

    def release(self) -> None:
        """End the read transaction."""
        self._store.snapshots -= 1
        self._txn.abort()


def load_steps(path: Path, chunks: Iterable[bytes], position: Position | None) -> Iterator[None]:
    """Write a snapshot's stream into a new database at ``path``, durable at the end.

    ``position`` is its log position; None keeps the snapshot's own.
    """
    remove_database(path)
    backend = Backend(path)
    try:
        yield from _load_rows(backend, decode_stream(chunks))
        state = StoreState.decode(backend.get_meta(STATE_KEY))
        yield from Blocks(backend).build_steps(state.revision)
        if position is not None:
            state.position = position
            backend.put_meta(STATE_KEY, state.encode())
        backend.commit()
        backend.sync()
    except BaseException:
        backend.close()
        remove_database(path)
        raise
    backend.close()
    path.with_name(path.name + LOCK_SUFFIX).unlink(missing_ok=True)


def _load_rows(backend: Backend, rows: Iterable[Row | None]) -> Iterator[None]:
    pending = 0
    for row in rows:
        if row is None:
            yield
            continue
        number, name, value = row
        # Appending fills each page. In a new database only the meta table has rows already.
        table = TABLES[number]
        append = table != b"meta"
        if not backend.txn.put(name, value, append=append, db=backend.tables[table]):
            raise invalid_snapshot("its rows are not in order")
        pending += len(name) + len(value)
        if pending > RESTORE_COMMIT_BYTES:
            pending = 0
            backend.commit()
            yield


def remove_database(path: Path) -> None:
    """Remove a database file and its lock file, if they exist."""
    for name in (path.name, path.name + LOCK_SUFFIX):
        path.with_name(name).unlink(missing_ok=True)
