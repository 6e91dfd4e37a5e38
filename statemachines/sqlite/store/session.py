"""A connection to the file on which the statements of commands or queries run, within limits."""

from __future__ import annotations

import math
import secrets
import sqlite3
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, ClassVar, Final, NamedTuple, NoReturn

from consensus import context
from consensus.errors import ReadFailed, StorageError, UncertainError
from consensus.plugins import NeedsThread, attempt_deadline_s, hidden_failure
from consensus.runtime.behaviours import SQL_COLLATION_ERRORS, SQL_LOGGED_PRAGMAS
from statemachines.sqlite import pragmas
from statemachines.sqlite.callbacks import Absorb, Report
from statemachines.sqlite.definitions import Define, Functions
from statemachines.sqlite.protocol import LIMITS, RESERVED_PREFIX, Counters
from statemachines.sqlite.store import rules
from statemachines.sqlite.store.errors import (
    code_of,
    confirmed_fault,
    is_statement_error,
    storage_error,
    storage_errors,
    suggests_damage,
)
from statemachines.sqlite.store.functions import TimeFunctions, refuse_unsafe_functions
from statemachines.sqlite.syntax import as_view, words_of

ATTEMPT_S_MAX: Final = 0.002
"""A statement that the event loop attempts is stopped after this time."""
_ATTEMPT_PROGRESS_STEPS: Final = 200
_TYPES_MAX: Final = 1_000
_TYPES_CHARACTERS_MAX: Final = 10_000
_UNREPLICATED: Final = Random()
_CHECK_TIME_SHARE: Final = 0.05
"""The part of its time that a connection spends on checking an intact file for failing queries."""
_OWN: Final = f" /* {secrets.token_hex(8)} */"
"""Ends the package's own statements. A user's statement with the same text would come from the
cache of compiled statements, without being authorized."""
_UNLOGGED: Final = f"/* {secrets.token_hex(8)} */ "
"""Begins the reads that the writer runs for an open transaction. More is allowed in them, so a
command must not find them in the cache."""


class Unfinished(NamedTuple):
    """A result that is read in parts, and the position that it has reached."""

    cursor: sqlite3.Cursor
    position: str


class SessionSettings:
    """The attributes of a ``SqliteMachine``, or of its class, that connections need.

    Classes in the modules of a machine count as types of its values. Members compare no hashes
    while such a class has other fields in another release, so this one is no record, and does not
    share its name with a record of release 0.2.0.
    """

    def __init__(self, machine: Any) -> None:
        self.machine_class: type = machine if isinstance(machine, type) else type(machine)
        self.foreign_keys: bool = machine.foreign_keys
        self.query_timeout_s: float = machine.query_timeout_s
        self.result_bytes_max: int = machine.result_bytes_max
        self.statement_steps_max: int = machine.statement_steps_max
        self.define_functions: Define = machine.define_functions

    def connect(
        self,
        path: Path,
        random: Callable[[], Random] = Random,
        report: Report | None = None,
        absorb: Absorb | None = None,
    ) -> sqlite3.Connection:
        """Return a connection that has the machine's functions and collations."""
        connection = connect(path)
        try:
            self.define_functions(Functions(connection, random, report, absorb))
        except BaseException:
            connection.close()
            raise
        return connection


def connect(path: Path) -> sqlite3.Connection:
    """Return a connection without implicit transactions, for one thread at a time.

    Raftyard never calls ``sqlite3.connect``. Tracing libraries replace that function with one that
    returns a wrapper, which records each internal statement, and which ``backup`` rejects.
    """
    return sqlite3.Connection(
        path, isolation_level=None, check_same_thread=False, cached_statements=256
    )


class StoreSession:
    """What the connections for commands and for queries have in common."""

    writes: ClassVar[bool]
    _progress_steps: ClassVar[int]
    """Instructions of SQLite's virtual machine between two calls of ``_must_stop``."""

    def __init__(self, path: Path, settings: SessionSettings) -> None:
        self.path = path
        self.settings = settings
        self.failure: Exception | None = None
        """The error with which the running call ends, even if its code catches it."""
        self._collation_failure: Exception | None = None
        """What ``failure`` was after the last exception of a collation."""
        self.is_interrupted = False
        self.note_stop: Callable[[str], None] = lambda _: None
        """Receives the statement at which an attempt of the event loop has ended."""
        self._refusal = ""
        self._is_own = self._is_unlimited = self._has_error = False
        self._counters: Counters | None = None
        self._times: TimeFunctions | None = None
        self._types: dict[tuple[int, str], list[str] | None] = {}
        self.unfinished: Unfinished | None = None
        """It stays open until the next statement."""
        self._is_logged = self.writes
        self._connect()

    def _connect(self) -> None:
        self._former_settings: dict[str, int] = {}
        self._chosen_settings: dict[str, bool] = {}
        self.is_spoiled = False
        """``PRAGMA case_sensitive_like`` has replaced SQLite's LIKE with a function that is not
        allowed in indexes. That cannot be undone, so no other transaction may use the connection.
        """
        report = self._callback_failed if self.writes else None
        self._raw = self.settings.connect(self.path, self._random, report, self._collation_failed)
        for category, limit in LIMITS.items():
            self._raw.setlimit(category, limit)
        self._set_logged(self._is_logged)
        self._raw.set_authorizer(self._authorize)
        self._attempted: str | None = None
        """The last statement, if the event loop has run it."""
        self._late_s = math.inf
        refuse_unsafe_functions(self._raw, self._refuse)
        self.run("PRAGMA trusted_schema = ON")
        self.run(f"PRAGMA foreign_keys = {self.settings.foreign_keys:d}")

    @property
    def in_transaction(self) -> bool:
        return self._raw.in_transaction

    def _set_logged(self, is_logged: bool) -> None:
        """Say whether all members run the next statements, which must then not depend on one."""
        self._is_logged, variables = is_logged, sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER
        self._raw.setlimit(variables, LIMITS[variables] if is_logged else 2**31 - 1)

    def take_settings(self, text: str) -> str:
        """Apply the settings at the beginning of a text, and return the statement behind them."""
        chosen: dict[str, bool] = {}
        if isinstance(text, str) and text.startswith("PRAGMA") and self._has_current_pragma_rules():
            chosen, text = pragmas.split_settings(text)
        if "case_sensitive_like" in chosen and not self._depends_on_like(text):
            del chosen["case_sensitive_like"]
        if chosen != self._chosen_settings:
            self.reset_settings()
            self._chosen_settings = chosen
            self.is_spoiled |= "case_sensitive_like" in chosen
            for name, value in chosen.items():
                self._former_settings[name] = sum(row[0] for row in self.run(f"PRAGMA {name}"))
                self.run(f"PRAGMA {name} = {value:d}")
        return text

    def reset_settings(self) -> None:
        """Undo ``take_settings``."""
        for name, value in self._former_settings.items():
            self.run(f"PRAGMA {name} = {value}")
        self._former_settings, self._chosen_settings = {}, {}

    def _depends_on_like(self, sql: str) -> bool:
        """Return whether a statement may use LIKE; refuse it if stored values depend on LIKE."""
        uses_like = "like" in words_of(sql)
        for kind, name, definition in self.run(
            "SELECT type, name, sql FROM sqlite_master WHERE instr(lower(sql), 'like')"
        ):
            if "like" in (words := set(words_of(definition))):
                uses_like = True
                if kind == "index" or (kind == "table" and "as" in words):
                    self._refuse(
                        f"PRAGMA case_sensitive_like is not allowed: the {kind} {name} stores "
                        "results of LIKE, and would become wrong. Use GLOB instead"
                    )
        return uses_like

    def _has_current_pragma_rules(self) -> bool:
        return not self._is_logged or rules.is_active(SQL_LOGGED_PRAGMAS)

    def set_counters(self, counters: Counters | None, sql: str) -> None:
        """Give the next statement, whose text is ``sql``, the counters of a driver's connection."""
        self._counters = counters

    def run(self, sql: str, parameters: Any = (), *, is_limited: bool = False) -> list[Any]:
        """Run a statement of this package; if ``is_limited``, within the limits for users."""
        self._close_unfinished()
        self._is_own = True
        self._is_unlimited, earlier_failure = not is_limited, self.failure
        try:
            return self._raw.execute(sql + _OWN, parameters).fetchall()
        except sqlite3.Error as error:
            # A signal handler has raised in the authorizer. That must not be a command's result.
            if self.writes and code_of(error) == sqlite3.SQLITE_AUTH:
                raise StorageError(f"a statement on {self.path} was interrupted") from error
            raise
        finally:
            self._is_own = self._is_unlimited = False
            if self.failure is not earlier_failure:
                self.check_collations()

    def check_collations(self) -> None:
        """Raise ``failure`` if a collation has caused it."""
        if (failure := self._failure_of_collation()) is not None:
            raise failure

    def _failure_of_collation(self) -> Exception | None:
        return self.failure if self.failure is self._collation_failure else None

    def run_unwatched(self, sql: str) -> None:
        """Like ``run``, but without the progress handler.

        A collation's exception stays pending. The handler would fail on that exception, and SQLite
        would report only an interruption.
        """
        self._raw.set_progress_handler(None, 0)
        try:
            self.run(sql)
        finally:
            self._raw.set_progress_handler(self._must_stop, self._progress_steps)
            self._attempted = None

    def execute(self, sql: str, parameters: Any, many: bool) -> sqlite3.Cursor:
        """Begin a statement of the user. Pass its errors to ``fail``."""
        self._close_unfinished()
        self._refusal = ""
        if self._has_error:  # some versions raise it again for a cached statement that is empty
            self._has_error = False
            self.run("SELECT 1")
        self._watch_progress(sql)
        if self.writes and not self._is_logged:
            sql = _UNLOGGED + sql
        cursor = (self._raw.executemany if many else self._raw.execute)(sql, parameters)
        if self.failure is not None and self._failure_of_collation():
            cursor.close()
            raise self.failure
        return cursor

    def _watch_progress(self, sql: str) -> None:
        """Give the next statement the limit of an attempt, or the usual limits."""
        if (ends_s := attempt_deadline_s()) is not None:
            if self._attempted is None:
                self._raw.set_progress_handler(self._is_late, _ATTEMPT_PROGRESS_STEPS)
            self._attempted, self._late_s = sql, min(ends_s, time.monotonic() + ATTEMPT_S_MAX)
        elif self._attempted is not None:
            self._raw.set_progress_handler(self._must_stop, self._progress_steps)
            self._attempted = None

    def _is_late(self) -> bool:
        return not self._is_unlimited and time.monotonic() > self._late_s

    def _must_stop(self) -> bool:
        raise NotImplementedError

    def _close_unfinished(self) -> None:
        if self.unfinished is not None:
            self.unfinished.cursor.close()
            self.unfinished = None

    def restart_timeout(self) -> None:
        """Give the running statement its full time, or its full number of steps, again."""
        raise NotImplementedError

    def explain(self, error: sqlite3.Error | MemoryError) -> Exception:
        """Return what to raise for the error of a user's statement.

        An attempt leaves all errors but those of constraints to a thread. Explaining them can take
        long, and ``sqlite3`` turns the exception of a signal handler into an error of SQL.
        """
        if attempt_deadline_s() is None or isinstance(error, sqlite3.IntegrityError):
            return self._explain(error)
        self.note_stop(self._attempted or "")
        self._has_error, self.failure = True, NeedsThread()
        return self.failure

    def _explain(self, error: sqlite3.Error | MemoryError) -> Exception:
        reason, self._refusal = self._refusal, ""
        self._has_error = True
        if isinstance(self.failure, StorageError | UncertainError):  # of a callback
            return self.failure
        is_of_rows = isinstance(error, sqlite3.Error) and is_statement_error(error)
        # After a collation has raised, SQLite can miss an entry of an index, and report damage.
        if (failure := self._failure_of_collation()) and (is_of_rows or suggests_damage(error)):
            return failure
        if not is_of_rows:
            self.failure = self._fault(error)
            return self.failure
        return sqlite3.NotSupportedError(reason) if reason else error

    def fail(self, error: sqlite3.Error | MemoryError) -> NoReturn:
        """Raise the result of ``explain``. A fault keeps SQLite's error as its cause."""
        explained = self.explain(error)
        raise explained from explained.__cause__

    def _callback_failed(self, error: BaseException, name: str) -> None:
        """End the call if other members may not get the error of a function or collation."""
        self.failure = self.failure or hidden_failure(error, self.settings.machine_class, name)

    def _collation_failed(self, error: BaseException, name: str) -> bool:
        """End the call, because SQLite finishes the statement as if the texts were equal.

        ``sqlite3`` leaves a collation's exception pending. Depending on the code that runs next,
        it is then raised, cleared or mistaken for another error. So a user's statement does not get
        the exception. A statement of this package does, because that stops VACUUM from committing.
        """
        if self.writes:
            self._callback_failed(error, name)
        if self._is_logged and not rules.is_active(SQL_COLLATION_ERRORS):
            return False
        if self.failure is None:
            self.failure = sqlite3.OperationalError(f"{name} raised {type(error).__name__}")
            self.failure.__cause__ = error
        self._collation_failure = self.failure
        return isinstance(error, Exception) and not self._is_own

    def _fault(self, error: Exception) -> Exception:
        """Return what ends the call after an error that other members may not have."""
        raise NotImplementedError

    def storage_errors(self) -> AbstractContextManager[None]:
        """Return the context for this package's own statements; see ``errors.storage_errors``."""
        return storage_errors(self.path, self.settings.connect)

    def declared_types(self, sql: str) -> list[str] | None:
        """Return the declared type of each column in the result of a statement.

        The ``sqlite3`` module does not reveal the types, but SQLite lists those of a view.
        """
        key = self.run("PRAGMA schema_version")[0][0], sql
        if key not in self._types:
            if len(self._types) >= _TYPES_MAX:
                self._types.clear()
            select = as_view(pragmas.split_settings(sql)[1])
            try:
                types = None if select is None else self._view_types(select)
            except sqlite3.Error as error:
                if not is_statement_error(error):
                    self.fail(error)
                types = None
            if len(sql) > _TYPES_CHARACTERS_MAX:
                return types
            self._types[key] = types
        return self._types[key]

    def _view_types(self, select: str) -> list[str]:
        self.run(f"CREATE TEMP VIEW {RESERVED_PREFIX}_types AS {select}")
        try:
            return [row[2] for row in self.run(f"PRAGMA temp.table_info({RESERVED_PREFIX}_types)")]
        finally:
            self.run(f"DROP VIEW temp.{RESERVED_PREFIX}_types")

    def _random(self) -> Random:
        return _UNREPLICATED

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
        if action == sqlite3.SQLITE_PRAGMA:
            return self._authorize_pragma((first or "").lower(), second)
        first, second = (first or "").lower(), (second or "").lower()
        if action == sqlite3.SQLITE_ANALYZE and first.startswith(RESERVED_PREFIX):
            return sqlite3.SQLITE_IGNORE
        if reason := rules.refusal(action, first, second, database, writes=self.writes):
            self._refusal = reason
            return sqlite3.SQLITE_DENY
        return sqlite3.SQLITE_OK

    def _authorize_pragma(self, name: str, value: str | None) -> int:
        if not self._has_current_pragma_rules():
            try:
                from statemachines.sqlite import legacy
            except OSError as error:  # after a shortage of descriptors, the batch runs again
                self.failure = storage_error(error, self.path)
                self.failure.__cause__ = error
                return sqlite3.SQLITE_DENY
            reason = legacy.pragma_refusal(name, value)
        elif pragmas.has_no_effect(name, value) or self._keeps_foreign_keys(name, value):
            return sqlite3.SQLITE_IGNORE
        else:
            reason = rules.pragma_refusal(name, value, is_logged=self._is_logged)
        self._refusal = reason or self._refusal
        return sqlite3.SQLITE_DENY if reason else sqlite3.SQLITE_OK

    def _keeps_foreign_keys(self, name: str, value: str | None) -> bool:
        is_assignment = name == "foreign_keys" and value is not None
        return is_assignment and pragmas.is_on(value or "") == self.settings.foreign_keys


class Reader(StoreSession):
    """The connection of one query at a time.

    Args:
        context_time: take 'now' from ``consensus.context``, which a unit test can set.
    """

    writes = False
    _progress_steps = 20_000

    def __init__(self, path: Path, settings: SessionSettings, *, context_time: bool) -> None:
        super().__init__(path, settings)
        self._deadline_s = math.inf
        self._next_check_s = 0.0
        self._schema_changes = 0
        self._raw.set_progress_handler(self._must_stop, self._progress_steps)
        self.run("PRAGMA query_only = ON")
        for name in Counters._fields:
            self._raw.create_function(name, 0, partial(self._counter, name))
        if context_time:
            self._times = TimeFunctions(self._raw, None, context.now)

    def _counter(self, name: str) -> int:
        return getattr(self._counters, name, 0)

    def begin(self, schema_changes: int) -> None:
        """Begin a query. All its statements see the same state."""
        self.prepare(schema_changes)
        self.run("BEGIN")
        self.restart_timeout()

    def prepare(self, schema_changes: int) -> None:
        """Forget the last query.

        Args:
            schema_changes: see ``Writer``. SQLite notices a new schema only in statements that read
                a table, and never notices new statistics.
        """
        self.failure = self._counters = None
        if schema_changes != self._schema_changes:
            self.run("PRAGMA writable_schema = RESET")
            self._schema_changes = schema_changes

    def restart_timeout(self) -> None:
        self._deadline_s = time.monotonic() + self.settings.query_timeout_s

    def end(self) -> None:
        self._deadline_s = math.inf
        if self._raw.in_transaction:
            # After ``_view_types``, a rollback would make SQLite read the whole schema again.
            try:
                self.run("COMMIT")
            except sqlite3.Error:
                if self._raw.in_transaction:
                    self.run("ROLLBACK")

    def _view_types(self, select: str) -> list[str]:
        self.run("PRAGMA query_only = OFF")
        try:
            return super()._view_types(select)
        finally:
            self.run("PRAGMA query_only = ON")

    def _explain(self, error: sqlite3.Error | MemoryError) -> Exception:
        if code_of(error) == sqlite3.SQLITE_READONLY:
            return sqlite3.NotSupportedError("a query cannot write: use a command")
        if code_of(error) != sqlite3.SQLITE_INTERRUPT:
            return super()._explain(error)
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
        fault = confirmed_fault(error, self.path, self.settings.connect)
        self._next_check_s = began_s + (time.monotonic() - began_s) / _CHECK_TIME_SHARE
        return fault or error

    def _must_stop(self) -> bool:
        return not self._is_unlimited and (
            self.is_interrupted or time.monotonic() > self._deadline_s
        )
