"""State machines that keep their state in LMDB.

    raftyard serve examples.extending.lmdb_machine:Directory

``LmdbMachine`` connects the store to Raftyard. ``Directory`` is a machine that uses it.
"""

import contextlib
import json
import struct
import threading
from collections.abc import Iterable, Iterator
from pathlib import Path

import lmdb

from consensus import Position, Refused, StateSnapshot, StorageError, command, query
from consensus.plugins import SNAPSHOT_CHUNK_BYTES_MAX, DurableMethodMachine, Step, run_steps

LENGTHS = struct.Struct(">II")
INDEX = struct.Struct(">Q")


class LmdbSnapshot(StateSnapshot):
    """A snapshot backed by a read transaction, which sees the data as of one point in time.

    Each record consists of the key's length, the value's length, the key and the value.
    """

    def __init__(self, transaction: lmdb.Transaction) -> None:
        self._transaction = transaction

    def chunks(self) -> Iterator[bytes]:
        for key, value in self._transaction.cursor():
            record = LENGTHS.pack(len(key), len(value)) + key + value
            for start in range(0, len(record), SNAPSHOT_CHUNK_BYTES_MAX):
                yield record[start : start + SNAPSHOT_CHUNK_BYTES_MAX]

    def release(self) -> None:
        self._transaction.abort()


class LmdbMachine(DurableMethodMachine, uncertain_errors=(lmdb.Error,)):
    """Commands and queries use ``self.store``, an ``lmdb.Transaction``."""

    map_bytes = 1 << 30
    ordinary_errors = (lmdb.BadValsizeError,)  # an oversized key fails on every member

    def open_storage(self, directory: Path) -> None:
        self._env = lmdb.open(str(directory), self.map_bytes, max_dbs=3, metasync=False, mode=0o700)
        self._data, self._outcomes, self._meta = map(
            self._env.open_db, (b"data", b"outcomes", b"meta")
        )
        self._current = threading.local()

    def close(self) -> None:
        if hasattr(self, "_env"):  # startup may have failed before open_storage
            self._env.close()

    @property
    def store(self) -> lmdb.Transaction:
        return self._current.transaction

    # -- commands and queries

    def begin_batch(self) -> None:
        self._batch = self._env.begin(self._data, write=True)

    def command_scope(self) -> contextlib.AbstractContextManager[None]:
        return self._scope(parent=self._batch, write=True)  # an exception aborts only this child

    @contextlib.contextmanager
    def savepoint_scope(self) -> Iterator[None]:
        outer = self.store
        try:
            with self._scope(parent=outer, write=True):
                yield
        finally:
            self._current.transaction = outer

    def query_scope(self) -> contextlib.AbstractContextManager[None]:
        return self._scope()

    @contextlib.contextmanager
    def _scope(self, **options: object) -> Iterator[None]:
        try:
            with self._env.begin(self._data, **options) as self._current.transaction:
                yield
        except lmdb.Error as error:
            if isinstance(error, self.ordinary_errors):
                raise
            raise StorageError(f"LMDB failed: {error}") from error  # only this member halts

    def commit_batch(self, position: Position, outcomes: bytes, obsolete_index: int) -> None:
        cursor = self._batch.cursor(self._outcomes)
        while cursor.first() and INDEX.unpack(cursor.key())[0] <= obsolete_index:
            cursor.delete()
        cursor.put(INDEX.pack(position.index), outcomes)
        self._put_position(self._batch, position)
        self._batch.commit()

    def abort_batch(self) -> None:
        self._batch.abort()

    def stored_outcomes(self) -> list[bytes]:
        with self._env.begin(self._outcomes) as transaction:
            return [outcomes for _, outcomes in transaction.cursor()]

    def sync_storage(self) -> None:
        self._env.sync(True)

    # -- position and snapshots

    def position(self) -> Position:
        with self._env.begin(self._meta) as transaction:
            return Position(*json.loads(transaction.get(b"position", b"[]")))

    def snapshot(self) -> StateSnapshot:
        return LmdbSnapshot(self._env.begin(self._data))

    def restore_steps(self, chunks: Iterable[bytes], position: Position) -> Iterator[Step]:
        buffer = bytearray()
        with self._env.begin(self._data, write=True) as transaction:  # restores atomically
            transaction.drop(self._data, delete=False)
            transaction.drop(self._outcomes, delete=False)
            for chunk in chunks:
                buffer += chunk
                for key, value in _take_records(buffer):
                    transaction.put(key, value)
                yield None
            self._put_position(transaction, position)
        self.sync_storage()

    def restore(self, data: bytes) -> None:
        run_steps(self.restore_steps([data], Position()))

    def discard(self) -> None:
        self.restore(b"")

    def _put_position(self, transaction: lmdb.Transaction, position: Position) -> None:
        fields = [position.index, position.term, position.clock_ms, position.group_id]
        transaction.put(b"position", json.dumps(fields).encode(), db=self._meta)


def _take_records(buffer: bytearray) -> Iterator[tuple[bytes, bytes]]:
    """Remove the complete records from the start of ``buffer``, and yield them."""
    while len(buffer) >= LENGTHS.size:
        key_bytes, value_bytes = LENGTHS.unpack_from(buffer)
        middle = LENGTHS.size + key_bytes
        if len(buffer) < (end := middle + value_bytes):
            return
        yield bytes(buffer[LENGTHS.size : middle]), bytes(buffer[middle:end])
        del buffer[:end]


class Directory(LmdbMachine):
    """A directory that maps names to addresses."""

    @command
    def register(self, names: list[str], address: str) -> int:
        """Register the address under all of the names, and return the total number of names.

        If any of the names is taken, none is registered.
        """
        for name in names:
            if not self.store.put(name.encode(), address.encode(), overwrite=False):
                raise Refused(f"{name} is taken")
        return self.store.stat()["entries"]

    @query
    def find(self, name: str) -> str | None:
        address = self.store.get(name.encode())
        return None if address is None else address.decode()
