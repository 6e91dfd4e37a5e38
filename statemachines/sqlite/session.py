"""A connection to the file on which the statements of commands or queries run, within limits."""

from __future__ import annotations

import math
import secrets
import sqlite3
import time
from pathlib import Path
from typing import Any, ClassVar, Final, NamedTuple, NoReturn

from consensus.errors import ReadFailed
from statemachines.sqlite.errors import (
    code_of,
    confirmed_fault,
    is_statement_error,
    suggests_damage,
)
from statemachines.sqlite.functions import TimeFunctions, refuse_unsafe_functions
from statemachines.sqlite.rules import RESERVED_PREFIX, refusal

ROW_BYTES_MAX: Final = 64 * 1024 * 1024

_CHECK_TIME_SHARE: Final = 0.05
"""The part of its time that a connection spends on checking an intact file for failing queries."""
_OWN: Final = f" /* {secrets.token_hex(8)} */"
"""Ends the package's own statements. A user's statement with the same text would come from the
cache of compiled statements, without being authorized."""


class Settings(NamedTuple):
    """The class attributes of a ``SqliteMachine`` with these names."""

    foreign_keys: bool
    query_timeout_s: float
    result_bytes_max: int
    statement_steps_max: int


def connect(path: Path) -> sqlite3.Connection:
    """Return a connection without implicit transactions, for one thread at a time."""
    return sqlite3.connect(
        path, isolation_level=None, check_same_thread=False, cached_statements=256
    )


class Session:
    """What the connections for commands and for queries have in common."""

    writes: ClassVar[bool]

    def __init__(self, path: Path, settings: Settings) -> None:
        self.path = path
        self.settings = settings
        self.failure: Exception | None = None
        """The error with which the running call ends, even if its code catches it."""
        self.is_interrupted = False
        self._refusal = ""
        self._is_own = False
        self._times: TimeFunctions | None = None
        self._raw = connect(path)
        # Some of these defaults depend on how SQLite was compiled.
        self._raw.setlimit(sqlite3.SQLITE_LIMIT_LENGTH, ROW_BYTES_MAX)
        self._raw.setlimit(sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER, 32766)
        self._raw.setlimit(sqlite3.SQLITE_LIMIT_FUNCTION_ARG, 127)
        self._raw.setlimit(sqlite3.SQLITE_LIMIT_ATTACHED, 0)
        self._raw.set_authorizer(self._authorize)
        refuse_unsafe_functions(self._raw, self._refuse)
        self.run("PRAGMA trusted_schema = ON")
        self.run(f"PRAGMA foreign_keys = {settings.foreign_keys:d}")

    def run(self, sql: str, parameters: Any = ()) -> list[Any]:
        """Run a statement of this package."""
        self._is_own = True
        try:
            return self._raw.execute(sql + _OWN, parameters).fetchall()
        finally:
            self._is_own = False

    def execute(self, sql: str, parameters: Any, many: bool) -> sqlite3.Cursor:
        """Begin a statement of the user. Pass its errors to ``fail``."""
        self._refusal = ""
        return (self._raw.executemany if many else self._raw.execute)(sql, parameters)

    def explain(self, error: sqlite3.Error | MemoryError) -> Exception:
        """Return what to raise for the error of a user's statement."""
        reason, self._refusal = self._refusal, ""
        if isinstance(error, MemoryError) or not is_statement_error(error):
            self.failure = self._fault(error)
            return self.failure
        return sqlite3.NotSupportedError(reason) if reason else error

    def fail(self, error: sqlite3.Error | MemoryError) -> NoReturn:
        """Raise the result of ``explain``. A fault keeps SQLite's error as its cause."""
        explained = self.explain(error)
        raise explained from explained.__cause__

    def _fault(self, error: Exception) -> Exception:
        """Return what ends the call after an error that other members may not have."""
        raise NotImplementedError

    def close(self) -> None:
        if self._times:
            self._times.close()
        self._raw.close()

    def _refuse(self, reason: str) -> NoReturn:
        self._refusal = reason  # sqlite3 does not pass on the exception of a function
        raise sqlite3.NotSupportedError(reason)

    def _authorize(
        self,
        action: int,
        first: str | None,
        second: str | None,
        database: str | None,
        trigger: str | None,
    ) -> int:
        if self._is_own or action == sqlite3.SQLITE_FUNCTION:
            return sqlite3.SQLITE_OK
        first, second = (first or "").lower(), (second or "").lower()
        if action == sqlite3.SQLITE_ANALYZE and first.startswith(RESERVED_PREFIX):
            return sqlite3.SQLITE_IGNORE
        if reason := refusal(action, first, second, database, writes=self.writes):
            self._refusal = reason
            return sqlite3.SQLITE_DENY
        return sqlite3.SQLITE_OK


class Reader(Session):
    """The connection of one query at a time.

    Args:
        context_time: take 'now' from ``consensus.context``, which a unit test can set.
    """

    writes = False

    def __init__(self, path: Path, settings: Settings, *, context_time: bool) -> None:
        super().__init__(path, settings)
        self._deadline_s = math.inf
        self._next_check_s = 0.0
        self._schema_changes = 0
        self._raw.set_progress_handler(self._must_stop, 20_000)
        self.run("PRAGMA query_only = ON")
        if context_time:
            self._times = TimeFunctions(self._raw, None)

    def begin(self, schema_changes: int) -> None:
        """Begin a query. All its statements see the same state.

        Args:
            schema_changes: see ``Writer``. SQLite notices a new schema only in statements that read
                a table, and never notices new statistics.
        """
        self.failure = None
        if schema_changes != self._schema_changes:
            self.run("PRAGMA writable_schema = RESET")
            self._schema_changes = schema_changes
        self.run("BEGIN")
        self._deadline_s = time.monotonic() + self.settings.query_timeout_s

    def end(self) -> None:
        self._deadline_s = math.inf
        if self._raw.in_transaction:
            self.run("ROLLBACK")

    def explain(self, error: sqlite3.Error | MemoryError) -> Exception:
        if code_of(error) == sqlite3.SQLITE_READONLY:
            return sqlite3.NotSupportedError("a query cannot write: use a command")
        if code_of(error) != sqlite3.SQLITE_INTERRUPT:
            return super().explain(error)
        if self.is_interrupted:
            self.failure = ReadFailed("the database was closed during the query")
        else:
            self.failure = sqlite3.OperationalError(
                f"the query took more than {self.settings.query_timeout_s} s (query_timeout_s)"
            )
        return self.failure

    def _fault(self, error: Exception) -> Exception:
        began_s = time.monotonic()
        if suggests_damage(error) and began_s < self._next_check_s:
            return error
        fault = confirmed_fault(error, self.path)
        self._next_check_s = began_s + (time.monotonic() - began_s) / _CHECK_TIME_SHARE
        return fault or error

    def _must_stop(self) -> bool:
        return not self._is_own and (self.is_interrupted or time.monotonic() > self._deadline_s)
