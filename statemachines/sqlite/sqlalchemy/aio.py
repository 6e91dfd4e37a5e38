"""The dialect for ``create_async_engine``.

SQLAlchemy calls a blocking interface from a greenlet. The adapters provide that interface, and
suspend the greenlet while the driver's asyncio connection waits.
"""

from __future__ import annotations

import inspect
import itertools
from collections import deque
from typing import Any

from sqlalchemy.dialects.sqlite.base import SQLiteExecutionContext
from sqlalchemy.engine import AdaptedConnection
from sqlalchemy.util import await_only

from statemachines.sqlite import dbapi
from statemachines.sqlite.sqlalchemy.dialect import RaftyardDialect


class _Cursor:
    """Holds all rows, because SQLAlchemy also fetches them outside the greenlet."""

    def __init__(self, cursor: dbapi.AsyncCursor) -> None:
        self._cursor = cursor
        self._rows: deque[Any] = deque()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._cursor, name)

    def execute(self, sql: str, parameters: Any = ()) -> None:
        await_only(self._cursor.execute(sql, parameters))
        self._rows = deque(await_only(self._cursor.fetchall()))

    def executemany(self, sql: str, parameters: Any) -> None:
        await_only(self._cursor.executemany(sql, parameters))
        self._rows = deque(await_only(self._cursor.fetchall()))

    def fetchone(self) -> Any:
        return self._rows.popleft() if self._rows else None

    def fetchmany(self, size: int | None = None) -> list[Any]:
        count = self._cursor.arraysize if size is None else size
        return list(itertools.islice(iter(self.fetchone, None), count))

    def fetchall(self) -> list[Any]:
        return self.fetchmany(len(self._rows))

    def close(self) -> None:
        self._rows.clear()

    async def _async_soft_close(self) -> None:
        """SQLAlchemy calls this before it returns a buffered result. Nothing is left to close."""


class _StreamingCursor(_Cursor):
    """For ``stream()``, whose rows SQLAlchemy fetches within the greenlet."""

    def execute(self, sql: str, parameters: Any = ()) -> None:
        await_only(self._cursor.execute(sql, parameters))

    def fetchone(self) -> Any:
        return await_only(self._cursor.fetchone())

    def fetchmany(self, size: int | None = None) -> list[Any]:
        return await_only(self._cursor.fetchmany(size))

    def fetchall(self) -> list[Any]:
        return await_only(self._cursor.fetchall())

    def close(self) -> None:
        self._cursor._close()


class _Connection(AdaptedConnection):
    """Has the attributes of the driver's connection, and waits for its coroutines."""

    _connection: Any

    def __init__(self, connection: dbapi.AsyncConnection) -> None:
        super().__setattr__("_connection", connection)

    def __getattr__(self, name: str) -> Any:
        attribute = getattr(self._connection, name)
        if inspect.iscoroutinefunction(attribute):
            return lambda *arguments, **options: await_only(attribute(*arguments, **options))
        return attribute

    def __setattr__(self, name: str, value: Any) -> None:
        setattr(self._connection, name, value)

    def cursor(self) -> _Cursor:
        return _Cursor(self._connection.cursor())

    def execute(self, sql: str, parameters: Any = ()) -> _Cursor:
        cursor = self.cursor()
        cursor.execute(sql, parameters)
        return cursor


class _ExecutionContext(SQLiteExecutionContext):
    def create_server_side_cursor(self) -> Any:
        driver: Any = self._dbapi_connection.driver_connection
        return _StreamingCursor(driver.cursor())


class AsyncRaftyardDialect(RaftyardDialect):
    """``sqlite+raftyard`` for asyncio."""

    driver = "raftyard_async"
    is_async = True
    supports_statement_cache = True
    supports_server_side_cursors = True
    execution_ctx_cls = _ExecutionContext

    def _connect(self, **options: Any) -> Any:
        return _Connection(dbapi.connect_async(**options))

    def get_driver_connection(self, connection: Any) -> Any:
        return connection.driver_connection
