"""The pragmas that a connection answers or keeps; see ``statemachines.sqlite.pragmas``."""

from __future__ import annotations

import re
import sqlite3
from itertools import islice
from typing import Final

from statemachines.sqlite import pragmas
from statemachines.sqlite.dbapi.calls import Steps, read_once
from statemachines.sqlite.dbapi.errors import statement_error
from statemachines.sqlite.dbapi.lease import WriterLease
from statemachines.sqlite.protocol import Answer, Failure, Statement
from statemachines.sqlite.syntax import unquoted, words_of

_WORDS_MAX: Final = 12
_TIMEOUT_MS_MAX: Final = 2**31 - 1
_PRAGMA: Final = re.compile(
    r"pragma(?:\0[\"'`\[]?(?:main|temp)[\"'`\]]?\0\.)?\0(?P<name>[^\0;]+)"
    r"(?:\0(?:=|(?P<opened>\())(?:\0(?P<sign>[-+]))?\0(?P<value>[^\0;]+)"
    r"(?:(?<=[0-9])\0\.(?:\0[0-9]+)?)?(?(opened)\0\)))?"
)
"""The words of a statement, joined by null characters. SQLite ignores a number's fraction."""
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
    """The settings of one connection. None of its pragmas begins a transaction."""

    def __init__(self, reads_locally: bool, lease: WriterLease) -> None:
        self._lease = lease
        self._reads_locally = reads_locally
        self._changed: dict[str, bool] = {}
        self._is_query_only = False

    def answer(self, sql: str) -> Steps[Answer | None]:
        """Return the result of a pragma, or None for a statement that runs like any other."""
        if "pragma" not in sql.lower():
            return None
        words = list(islice(words_of(sql), _WORDS_MAX))
        match = _PRAGMA.fullmatch("\0".join(words).strip("\0;"))
        if match is None or len(words) == _WORDS_MAX:
            return None
        name, value = unquoted(match["name"]), None
        if match["value"]:
            value = (match["sign"] or "") + unquoted(match["value"])
        if name == "query_only" or name in pragmas.SETTINGS:
            return self._setting(name, value)
        if name == "busy_timeout":
            if value is not None:
                self._lease.timeout_s = _milliseconds(value) / 1000
            return _result(timeout=round(min(self._lease.timeout_s * 1000, _TIMEOUT_MS_MAX)))
        if name == "wal_checkpoint":
            return _result(busy=0, log=0, checkpointed=0)
        if name in pragmas.ECHOED_TUNING or (name in pragmas.TUNING and value is None):
            return (yield from read_once(Statement(f"PRAGMA {name}"), is_local=self._reads_locally))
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
