"""The pragmas that a connection answers or keeps; see ``statemachines.sqlite.pragmas``."""

from __future__ import annotations

import re
import sqlite3
from typing import Final

from statemachines.sqlite import pragmas
from statemachines.sqlite.database import Database
from statemachines.sqlite.dbapi.calls import Call, Steps, read_once
from statemachines.sqlite.dbapi.errors import statement_error
from statemachines.sqlite.dbapi.lease import WriterLease
from statemachines.sqlite.protocol import Answer, Failure, Statement

_TIMEOUT_MS_MAX: Final = 2**31 - 1
_READ_ONLY: Final = {
    "sqlite_errorcode": sqlite3.SQLITE_READONLY,
    "sqlite_errorname": "SQLITE_READONLY",
}


def _result(**row: int) -> Answer:
    return Answer(rows=[tuple(row.values())], columns=list(row)) if row else Answer()


def _milliseconds(value: str) -> int:
    """Read a timeout as SQLite 3.40 does: anything but a positive 32-bit number means 0."""
    match = re.match(r"\+?(?:0x([0-9a-f]+)|0*([0-9]{1,11}))", value)
    if match is None:
        return 0
    number = int(match[1], 16) if match[1] else int(match[2])
    return number if number <= _TIMEOUT_MS_MAX else 0


class Pragmas:
    """The settings of one connection. None of its pragmas begins a transaction.

    SQLite silently ignores some pragmas inside a transaction, and others outside of one. Here even
    a read can begin a transaction, so such a pragma raises if it would have changed anything.

    Attributes:
        foreign_keys: whether new transactions enforce foreign keys; None for the machine's setting.
    """

    def __init__(self, reads_locally: bool, lease: WriterLease) -> None:
        self.foreign_keys: bool | None = None
        self._lease = lease
        self._reads_locally = reads_locally
        self._changed: dict[str, bool] = {}
        self._is_query_only = False

    def answer(self, sql: str, in_transaction: bool = False) -> Steps[Answer | None]:
        """Return the result of a pragma, or None for a statement that runs like any other."""
        name, value = pragmas.parse_pragma(sql)
        if not name:
            return None
        if name == "foreign_keys":
            return (yield from self._foreign_keys(value, in_transaction))
        if name == "query_only" or name in pragmas.SETTINGS:
            return self._setting(name, value)
        if name == "busy_timeout":
            if value is not None:
                self._lease.timeout_s = _milliseconds(value) / 1000
            return _result(timeout=round(min(self._lease.timeout_s * 1000, _TIMEOUT_MS_MAX)))
        if name == "wal_checkpoint":
            return _result(busy=0, log=0, checkpointed=0)
        if name in pragmas.TUNING:
            return (yield from self._tuning(name, value))
        return _result() if pragmas.has_no_effect(name, value) else None

    def applied(self, statement: Statement) -> Statement:
        """Return a statement with the settings that differ from their defaults."""
        if not (self._changed and statement.sql):
            return statement
        return statement._replace(sql=pragmas.with_settings(self._changed, statement.sql))

    def check_writable(self) -> None:
        """Raise the error of SQLite for a write after ``PRAGMA query_only = ON``."""
        if self._is_query_only:
            message = "attempt to write a readonly database"
            raise statement_error(Failure("OperationalError", message, _READ_ONLY))

    def check_deferral(self, sql: str) -> None:
        """Reject a deferral of foreign keys in a write that is a transaction of its own."""
        name, value = pragmas.parse_pragma(sql)
        if name == "defer_foreign_keys" and pragmas.is_on(value or ""):
            raise sqlite3.OperationalError(
                "PRAGMA defer_foreign_keys has no effect outside a transaction: run it after BEGIN"
            )

    def _foreign_keys(self, value: str | None, in_transaction: bool) -> Steps[Answer]:
        if value is not None and not in_transaction:
            self.foreign_keys = pragmas.is_on(value)
            return _result()
        is_on = self.foreign_keys
        if is_on is None:
            is_on = yield Call(Database.transaction_foreign_keys, (), is_local=True)
        if value is None:
            return _result(foreign_keys=int(is_on))
        if pragmas.is_on(value) != is_on:
            raise sqlite3.OperationalError(
                "PRAGMA foreign_keys cannot change within a transaction, which even a read may "
                "have begun: commit or roll back first"
            )
        return _result()

    def _tuning(self, name: str, value: str | None) -> Steps[Answer]:
        has_result = value is None or name in pragmas.ECHOED_TUNING
        answer = _result()
        if has_result or name == "encoding":
            answer = yield from read_once(Statement(f"PRAGMA {name}"), is_local=self._reads_locally)
        encoding = answer.rows[0][0] if name == "encoding" else ""
        if value is not None and (reason := pragmas.tuning_refusal(name, value, encoding)):
            raise sqlite3.NotSupportedError(reason)
        return answer if has_result else _result()

    def _setting(self, name: str, value: str | None) -> Answer:
        if value is None:
            current = {**pragmas.SETTINGS, **self._changed, "query_only": self._is_query_only}
            is_readable = name != "case_sensitive_like"
            return _result(**{name: int(current[name])}) if is_readable else _result()
        if name == "query_only":
            self._is_query_only = pragmas.is_on(value)
        elif pragmas.is_on(value) == pragmas.SETTINGS[name]:
            self._changed.pop(name, None)
        else:
            self._changed[name] = pragmas.is_on(value)
        return _result()
