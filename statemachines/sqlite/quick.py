"""Runs short queries that consist of one statement, with little overhead and in any thread."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from consensus.plugins import unpatched
from statemachines.sqlite.connection import VALUE_BYTES, Parameters
from statemachines.sqlite.session import Reader, SessionSettings

STEPS_MAX: Final = 100_000
"""Instructions of SQLite's virtual machine, which take about a millisecond. SQLite adds up those of
all runs of a statement, so it also interrupts a short one occasionally."""
RESULT_BYTES_MAX: Final = 256 * 1024
SKIPPED_RUNS: Final = 100
"""A statement that has failed or was too long is not tried for so many runs."""
_CONNECTIONS: Final = 4
_STATEMENTS_MAX: Final = 200

Rows = list[Any]


class _ShortReader(Reader):
    """``sqlite3`` discards a ``KeyboardInterrupt`` in a callback, so its limit is not in Python."""

    def __init__(self, path: Path, settings: SessionSettings) -> None:
        super().__init__(path, settings, context_time=False)
        self._raw.set_progress_handler(True.__bool__, STEPS_MAX)
        self._bytes_max = min(RESULT_BYTES_MAX, settings.result_bytes_max)
        self.run("PRAGMA busy_timeout = 0")

    @property
    def in_transaction(self) -> bool:
        return self._raw.in_transaction

    def rows(self, sql: str, parameters: Parameters, named: bool) -> Rows | None:
        """Return the rows of a statement that has some columns; None if they are too large."""
        cursor, rows, remaining = self._raw.execute(sql, parameters), [], self._bytes_max
        for row in cursor:
            for value in row:
                remaining -= VALUE_BYTES + (len(value) if type(value) in (str, bytes) else 0)
            if remaining < 0:
                cursor.close()
                return None
            rows.append(row)
        if (columns := cursor.description) is None:  # such as SAVEPOINT
            return None
        if not named:
            return rows
        names = [column[0] for column in columns]
        is_unique = len(set(names)) == len(names)
        return [dict(zip(names, row, strict=True)) for row in rows] if is_unique else None


class QuickReads:
    """A few connections to a file. A ``KeyboardInterrupt`` leaves none of them in use."""

    def __init__(self, path: Path, settings: SessionSettings) -> None:
        self._path = path
        self._settings = settings
        self._locks = [unpatched("_thread", "RLock")() for _ in range(_CONNECTIONS)]
        self._readers: dict[Any, _ShortReader] = {}
        """By the lock that protects each."""
        self._skips: dict[int, int] = {}
        """The runs until a statement is tried, by its hash."""
        self._is_closed = False

    def rows(
        self, schema_changes: int, sql: str, parameters: Parameters, named: bool
    ) -> Rows | None:
        """Return the rows of a statement, or None if it must run as an ordinary query."""
        # A statement that runs only once would be compiled here, which calls the authorizer.
        if skips := self._skips.get(key := hash(sql), 1):
            if len(self._skips) >= _STATEMENTS_MAX:
                self._skips.clear()
            self._skips[key] = skips - 1
            return None
        for lock in self._locks:
            try:  # a KeyboardInterrupt can follow any call, also that of ``acquire``
                if lock.acquire(False) and not self._is_closed:
                    rows = self._read(lock, schema_changes, sql, parameters, named)
                    if rows is None:
                        self._skips[key] = SKIPPED_RUNS
                    return rows
            finally:
                try:  # noqa: SIM105
                    lock.release()
                except RuntimeError:
                    pass
        return None

    @contextmanager
    def transaction(self, schema_changes: int) -> Iterator[None]:
        """Let the statements of this thread share a transaction, if its connection is free."""
        if not (lock := self._locks[0]).acquire(False):
            yield
            return
        try:
            if reader := self._readers.get(lock):
                reader.begin(schema_changes)
            yield
        finally:
            try:
                if reader := self._readers.pop(lock, None):
                    reader.end()
                    self._readers[lock] = reader
            finally:
                lock.release()

    def _read(
        self, lock: Any, schema_changes: int, sql: str, parameters: Parameters, named: bool
    ) -> Rows | None:
        reader = self._readers.pop(lock, None)
        try:
            reader = reader or _ShortReader(self._path, self._settings)
            if not reader.in_transaction:
                reader.prepare(schema_changes)
            if (rows := reader.rows(sql, parameters, named)) is not None:
                self._readers[lock], reader = reader, None
            return rows
        except Exception:  # the ordinary query raises it
            return None
        finally:
            if reader is not None:  # it may still have a snapshot
                reader.close()

    def close(self) -> None:
        """Wait for the running statements, and close the connections for good."""
        self._is_closed = True
        for lock in self._locks:
            with lock:
                if reader := self._readers.pop(lock, None):
                    reader.close()
