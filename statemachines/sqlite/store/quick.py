"""Runs short queries that consist of one statement, with little overhead and in any thread."""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from threading import current_thread, main_thread
from time import monotonic
from typing import Any, Final

from consensus.plugins import unpatched
from statemachines.sqlite.parameters import Parameters
from statemachines.sqlite.store.connection import VALUE_BYTES
from statemachines.sqlite.store.session import Reader, SessionSettings

RUN_S_MAX: Final = 0.002
_PROGRESS_STEPS: Final = 500
"""Instructions of SQLite's virtual machine between two checks of the time."""
RESULT_BYTES_MAX: Final = 256 * 1024
SKIPPED_RUNS: Final = 100
"""A statement that has failed or was too long is not tried for so many runs."""
_CONNECTIONS: Final = 4
_STATEMENTS_MAX: Final = 200
_DENIED: Final = re.compile("^not authorized|^access to .* is prohibited$")
"""The errors after the authorizer has denied a statement, or has raised an exception."""

Rows = list[Any]


def _deadline_check(deadline_s: float) -> Callable[[], bool]:
    """Return ``lambda: deadline_s < monotonic()`` without Python code, where a signal can raise."""
    times = iter(monotonic, None)
    return map(deadline_s.__lt__, times).__next__


class _ShortReader(Reader):
    """``sqlite3`` discards a ``KeyboardInterrupt`` that is raised in one of its callbacks."""

    def __init__(self, path: Path, settings: SessionSettings) -> None:
        super().__init__(path, settings, context_time=False)
        self._bytes_max = min(RESULT_BYTES_MAX, settings.result_bytes_max)
        self.run("PRAGMA busy_timeout = 0")

    def rows(self, sql: str, parameters: Parameters, named: bool) -> Rows | None:
        """Return the rows of a statement that has some columns; None if they are too large."""
        self._raw.set_progress_handler(_deadline_check(monotonic() + RUN_S_MAX), _PROGRESS_STEPS)
        try:
            return self._rows(self._raw.execute(sql, parameters), named)
        finally:
            self._raw.set_progress_handler(None, 0)

    def _rows(self, cursor: sqlite3.Cursor, named: bool) -> Rows | None:
        rows, remaining = [], self._bytes_max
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
                    rows = self._attempt(lock, schema_changes, sql, parameters, named)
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

    def _attempt(self, *arguments: Any) -> Rows | None:
        """Return the result of ``_read``; None for an error, which the ordinary query raises."""
        try:
            return self._read(*arguments)
        except Exception as error:
            if not _DENIED.search(str(error)) or current_thread() is not main_thread():
                return None
        try:
            self._read(*arguments)
        except Exception as error:
            if _DENIED.search(str(error)):
                return None
        raise KeyboardInterrupt  # the authorizer has not denied the statement, but was interrupted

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
