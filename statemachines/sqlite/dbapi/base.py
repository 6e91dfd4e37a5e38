"""The parts of connections and cursors that need no call to the group."""

from __future__ import annotations

import sqlite3
import sys
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any

from statemachines.sqlite.dbapi.calls import Calls
from statemachines.sqlite.dbapi.options import Keywords, resolve
from statemachines.sqlite.dbapi.parts import FirstPart, LargeResult
from statemachines.sqlite.dbapi.state import ConnectionState
from statemachines.sqlite.dbapi.values import Description, Row, converted, description_of
from statemachines.sqlite.protocol import LIMITS, Answer

RowFactory = Callable[[Any, Any], Any]


class BaseConnection:
    """A connection to a replicated database, whose calls run one after another.

    Attributes:
        row_factory: the ``row_factory`` of new cursors, such as ``Row``; None for tuples.
        text_factory: converts the UTF-8 bytes of each fetched TEXT value. With ``str``, you get
            ordinary strings.
    """

    Warning, Error, InterfaceError = sqlite3.Warning, sqlite3.Error, sqlite3.InterfaceError
    DatabaseError, DataError = sqlite3.DatabaseError, sqlite3.DataError
    OperationalError, IntegrityError = sqlite3.OperationalError, sqlite3.IntegrityError
    InternalError, ProgrammingError = sqlite3.InternalError, sqlite3.ProgrammingError
    NotSupportedError = sqlite3.NotSupportedError

    def __init__(self, target: Any, keywords: Keywords) -> None:
        database, options = resolve(target, keywords, self)
        self.row_factory: RowFactory | None = None
        self.text_factory: Callable[[bytes], Any] = str
        self._state = ConnectionState(options)
        self._calls = Calls(database, options.name, self._state)

    def __del__(self) -> None:
        """Roll the transaction back, without waiting for the group."""
        if hasattr(self, "_calls") and not sys.is_finalizing():
            self._calls.send_later(self._state.release("its connection was garbage collected"))

    @property
    def in_transaction(self) -> bool:
        """Whether a transaction has begun, and has not ended with a commit or a rollback."""
        return self._state.transaction is not None

    @property
    def total_changes(self) -> int:
        """The number of rows that this connection and its triggers have changed."""
        self._state.check_open()
        return self._state.counters.total_changes()

    @property
    def foreign_keys(self) -> bool | None:
        """Whether subsequent transactions enforce foreign keys.

        None uses the state machine's setting.
        """
        return self._state.pragmas.foreign_keys

    @foreign_keys.setter
    def foreign_keys(self, value: bool | None) -> None:
        if self.in_transaction:
            raise sqlite3.ProgrammingError("foreign_keys cannot change within a transaction")
        self._state.pragmas.foreign_keys = None if value is None else bool(value)

    def set_trace_callback(self, trace_callback: Callable[[str], object] | None) -> None:
        """Set a callback that receives each statement, without its parameters, before it runs.

        Pass None to remove the callback.
        """
        self._state.check_open()
        self._state.trace_callback = trace_callback

    def getlimit(self, category: int) -> int:
        """Return one of the members' SQLite limits.

        For example, pass ``sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER``.
        """
        if category not in LIMITS:
            raise sqlite3.NotSupportedError("this limit depends on how a member's SQLite was built")
        return LIMITS[category]


class BaseCursor:
    """The result of the last statement. A large result arrives in parts, as it is fetched.

    Attributes:
        row_factory: a function that builds each fetched row from the cursor and a tuple, or None
            for plain tuples. Defaults to the connection's row factory.
    """

    description: Description | None = None
    """A 7-tuple for each result column, with the column name followed by six Nones.

    The attribute is None if the last statement has no result columns.
    """
    rowcount = -1
    """How many rows the last statement changed, if it begins with INSERT, UPDATE, DELETE or
    REPLACE; otherwise -1."""
    lastrowid: int | None = None
    """The rowid of the last row that the connection had inserted when ``execute`` returned."""
    arraysize = 1
    """How many rows ``fetchmany`` returns by default."""

    def __init__(self, connection: BaseConnection) -> None:
        connection._state.check_open()
        self.row_factory = connection.row_factory
        self._calls, self._state = connection._calls, connection._state
        self._connection = connection
        self._rows: deque[Any] = deque()
        self._rest: LargeResult | None = None
        self._is_closed = False

    def setinputsizes(self, sizes: Any) -> None:
        """Do nothing, as PEP 249 allows."""

    def setoutputsize(self, size: Any, column: Any = None) -> None:
        """Do nothing, as PEP 249 allows."""

    def _check_open(self) -> None:
        if self._is_closed:
            raise sqlite3.ProgrammingError("Cannot operate on a closed cursor.")
        self._state.check_open()

    def _reset(self) -> None:
        self._check_open()
        self.description, self.rowcount, self._rows, self._rest = None, -1, deque(), None

    def _close(self) -> None:
        self._is_closed, self._rows, self._rest = True, deque(), None

    def _receive(self, answer: Answer, *, is_many: bool = False) -> None:
        detect_types = self._state.options.detect_types
        if answer.columns is not None:
            self.description = description_of(answer.columns, detect_types)
        self._rows, self.rowcount = deque(self._converted(answer)), answer.rowcount
        if not is_many:
            self.lastrowid = answer.lastrowid
        if isinstance(answer, FirstPart):
            self._rest, answer.rest.send_later = answer.rest, self._calls.send_later

    def _rest_for(self, count: int | None) -> LargeResult | None:
        """Return the source of further parts, if ``_take`` would find too few rows."""
        if self._rest is None or (count is not None and 0 <= count <= len(self._rows)):
            return None
        return self._rest

    def _receive_part(self, rest: LargeResult, part: Answer | None) -> None:
        if part is None:
            self._rest = None
            return
        try:
            self._rows.extend(self._converted(part))
        except BaseException:
            rest.fail(sqlite3.OperationalError, "some rows could not be converted: run it again")
            raise

    def _converted(self, answer: Answer) -> Sequence[tuple[Any, ...]]:
        """Return the rows after the converters, and ``text_factory`` for the remaining text."""
        rows = converted(answer, self._state.options.detect_types)
        if (factory := self._connection.text_factory) is str:
            return rows

        def text(stored: Any, value: Any) -> Any:
            return factory(value.encode()) if value is stored and type(value) is str else value

        return [tuple(map(text, *pair)) for pair in zip(answer.rows, rows, strict=True)]

    def _take(self, count: int | None) -> list[Any]:
        self._check_open()
        if count is not None and 0 <= count < len(self._rows):
            rows = [self._rows.popleft() for _ in range(count)]
        else:
            rows = list(self._rows)
            self._rows.clear()
        factory = Row if self.row_factory is sqlite3.Row else self.row_factory
        return rows if factory is None else [factory(self, row) for row in rows]
