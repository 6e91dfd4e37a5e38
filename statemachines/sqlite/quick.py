"""The connection on which callers run short statements in their own threads."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from consensus.plugins import unpatched
from statemachines.sqlite.session import Reader, SessionSettings

STEPS_MAX: Final = 100_000
"""Instructions of SQLite's virtual machine, which take about a millisecond. SQLite adds up those of
all runs of a statement, so it also interrupts a short one occasionally."""
_STATEMENTS_MAX: Final = 200


class _ShortReader(Reader):
    """Raises an error for whatever takes long.

    SQLite calls as little Python as possible, because ``sqlite3`` would discard a
    ``KeyboardInterrupt`` there: the authorizer only for a statement that has been repeated.
    """

    def __init__(self, path: Path, settings: SessionSettings) -> None:
        super().__init__(path, settings, context_time=False)
        self._raw.set_progress_handler(True.__bool__, STEPS_MAX)
        self._seen: set[int] = set()
        self.run("PRAGMA busy_timeout = 0")

    def execute(self, sql: str, parameters: Any, many: bool) -> sqlite3.Cursor:
        if hash(sql) not in self._seen:
            if len(self._seen) >= _STATEMENTS_MAX:
                self._seen.clear()
            self._seen.add(hash(sql))
            raise sqlite3.OperationalError("the statement is new")
        return super().execute(sql, parameters, many)

    def _fault(self, error: Exception) -> Exception:
        return error


class QuickReads:
    """One connection to a file, for one thread at a time."""

    def __init__(self, path: Path, settings: SessionSettings) -> None:
        self._path = path
        self._settings = settings
        self._lock = unpatched("_thread", "RLock")()
        self._reader: _ShortReader | None = None
        self._is_closed = False

    def run(self, query: Callable[[Reader], Any], schema_changes: int) -> Any:
        """Return the result of a query with one statement; None if the connection is not free."""
        try:  # a KeyboardInterrupt can follow any call, also that of ``acquire``
            if not self._lock.acquire(False) or self._is_closed:
                return None
            return self._run(query, schema_changes)
        finally:
            try:  # noqa: SIM105
                self._lock.release()
            except RuntimeError:
                pass

    def _run(self, query: Callable[[Reader], Any], schema_changes: int) -> Any:
        reader = self._reader = self._reader or _ShortReader(self._path, self._settings)
        try:
            try:
                reader.prepare(schema_changes)
                return query(reader)
            finally:
                reader.end()
        except KeyboardInterrupt:  # the connection may still have a snapshot
            self._reader = None
            reader.close()
            raise

    def close(self) -> None:
        """Wait for the running query, and close the connection for good."""
        with self._lock:
            self._is_closed = True
            if self._reader is not None:
                self._reader.close()
