"""The state of a connection: when transactions begin and end. It does no I/O; see ``calls``."""

from __future__ import annotations

import sqlite3
import time
from collections.abc import Iterable
from typing import Any, Final

from statemachines.sqlite.dbapi.calls import Call, Steps
from statemachines.sqlite.dbapi.errors import statement_error
from statemachines.sqlite.dbapi.lease import Lease
from statemachines.sqlite.dbapi.options import Options, switch
from statemachines.sqlite.dbapi.statements import Parsed, parse
from statemachines.sqlite.dbapi.transaction import Transaction
from statemachines.sqlite.dbapi.values import adapted, checked_sql
from statemachines.sqlite.rules import RESERVED, RESERVED_PREFIX
from statemachines.sqlite.syntax import quoted, statements_of
from statemachines.sqlite.transactions import Answer

_NO_RESULT: Final[Answer] = {"rows": [], "rowcount": -1}
_SAVEPOINT_SQL: Final = {
    "savepoint": "SAVEPOINT",
    "release": "RELEASE",
    "rollback_to": "ROLLBACK TO",
}


class Session:
    """What blocking and asynchronous connections have in common."""

    def __init__(self, options: Options) -> None:
        self.options = options
        self.isolation_level = options.isolation_level
        self.foreign_keys = options.foreign_keys
        self.transaction: Transaction | None = None
        self.is_closed = False
        self._lease = Lease(options)

    def check_open(self) -> None:
        if self.is_closed:
            raise sqlite3.ProgrammingError("Cannot operate on a closed database.")

    def execute(self, sql: str, parameters: Any) -> Steps[Answer]:
        sql = checked_sql(sql)
        return self._execute(parse(sql), [sql, adapted(parameters), False])

    def executemany(self, sql: str, parameters: Iterable[Any]) -> Steps[Answer]:
        if parse(sql := checked_sql(sql)).kind != "write":
            raise sqlite3.ProgrammingError("executemany() can only execute DML statements.")
        return self._execute(Parsed("write"), [sql, list(map(adapted, parameters)), True])

    def executescript(self, script: str) -> Steps[Answer]:
        for sql in statements_of(checked_sql(script)):
            yield from self.execute(sql, ())
        return _NO_RESULT

    def commit(self) -> Steps[None]:
        """Commit the transaction. It has ended afterwards, also after an error."""
        self.check_open()
        transaction, self.transaction = self.transaction, None
        if transaction is None:
            return
        try:
            _check_usable(transaction)
            yield from transaction.commit()
        except sqlite3.Error:
            yield from transaction.close()
            raise
        yield from transaction.close()

    def rollback(self) -> Steps[None]:
        self.check_open()
        transaction, self.transaction = self.transaction, None
        yield from self._lease.release() if transaction is None else transaction.close()

    def close(self) -> Steps[None]:
        if not self.is_closed:
            try:
                yield from self.rollback()
            finally:
                self.is_closed = True

    def _execute(self, parsed: Parsed, statement: list[Any]) -> Steps[Answer]:
        self.check_open()
        kind, answer = parsed.kind, _NO_RESULT
        if kind in ("read", "write"):
            if self.transaction is None and self.isolation_level is not None:
                yield from self._begin(self.isolation_level)
            if self.transaction is not None:
                _check_usable(self.transaction)
                answer = yield from self.transaction.execute(statement, is_write=kind == "write")
            elif kind == "read":
                answer = yield Call("read_once", (statement, self._wants_types))
            else:
                answer = yield from self._autocommit(statement)
        elif kind == "foreign_keys":
            answer = yield from self._foreign_keys(parsed.argument)
        elif kind in _SAVEPOINT_SQL:
            yield from self._savepoint(parsed)
        elif kind in ("commit", "rollback"):
            if self.transaction is None and self.isolation_level is None:
                raise sqlite3.OperationalError(f"cannot {kind} - no transaction is active")
            yield from self.commit() if kind == "commit" else self.rollback()
        elif self.transaction is not None:
            what = "VACUUM from" if kind == "vacuum" else "start a transaction"
            raise sqlite3.OperationalError(f"cannot {what} within a transaction")
        elif kind == "vacuum":
            yield from self._autocommit(statement)
        else:
            yield from self._begin(parsed.argument.upper())
        if "error" in answer:
            raise statement_error(*answer["error"])
        return answer

    @property
    def _wants_types(self) -> bool:
        return bool(self.options.detect_types & sqlite3.PARSE_DECLTYPES)

    def _begin(self, mode: str) -> Steps[Transaction]:
        yield from self._lease.release()  # of a call that was cancelled
        transaction = Transaction(self._lease, self.options, self.foreign_keys)
        if mode in ("IMMEDIATE", "EXCLUSIVE"):
            yield from transaction.lock()
        self.transaction = transaction
        return transaction

    def _autocommit(self, statement: list[Any]) -> Steps[Answer]:
        """Run a write as one command. It takes a lease only if it has to wait."""
        ends_s, lease = time.monotonic() + self.options.timeout, self._lease
        yield from lease.release()
        try:
            while True:
                arguments = lease.ticket, statement, self.foreign_keys, self._wants_types
                answer: Answer = yield Call("autocommit", arguments)
                if answer["status"] == "done":
                    lease.note_end()
                    return answer
                if lease.ticket is not None and answer["status"] == "busy":
                    lease.check_time(ends_s)
                yield from lease.acquire(ends_s, shared=answer["status"] == "busy")
        except sqlite3.Error:
            yield from lease.release()
            raise

    def _foreign_keys(self, value: str) -> Steps[Answer]:
        if value:
            if self.transaction is None:
                self.foreign_keys = bool(switch(value) or (value.isdecimal() and int(value)))
            return _NO_RESULT
        is_on = self.foreign_keys
        if is_on is None:
            is_on = yield Call("foreign_keys", (), is_local=True)
        return {**_NO_RESULT, "columns": ["foreign_keys"], "rows": [(int(is_on),)]}

    def _savepoint(self, parsed: Parsed) -> Steps[None]:
        (kind, name), transaction = parsed, self.transaction
        if name.startswith(RESERVED_PREFIX):
            raise sqlite3.NotSupportedError(RESERVED)
        if transaction is None and kind == "savepoint":
            transaction = yield from self._begin(self.isolation_level or "")
            transaction.ends_with_savepoint = self.isolation_level is None
        if transaction is None or (kind != "savepoint" and name not in transaction.savepoints):
            raise sqlite3.OperationalError(f"no such savepoint: {name}")
        _check_usable(transaction)
        names = transaction.savepoints
        if kind == "savepoint":
            names.append(name)
        else:
            while names[-1] != name:
                names.pop()
            if kind == "release":
                names.pop()
        transaction.add_savepoint_statement(f"{_SAVEPOINT_SQL[kind]} {quoted(name)}")
        if transaction.ends_with_savepoint and not names:
            yield from self.commit()


def _check_usable(transaction: Transaction) -> None:
    """Refuse to continue a lost transaction, of which only the later part would be committed."""
    if (failure := transaction.failure) is not None:
        kind = type(failure) if isinstance(failure, sqlite3.OperationalError) else None
        raise (kind or sqlite3.OperationalError)(
            f"the transaction was rolled back, and ends with rollback(): {failure}"
        ) from failure
