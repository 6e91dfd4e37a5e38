"""Connections and cursors for asyncio. They need no thread of their own."""

from __future__ import annotations

import sqlite3
from collections.abc import Generator, Iterable
from typing import Any, Self, Unpack

from statemachines.sqlite.dbapi.base import BaseConnection, BaseCursor
from statemachines.sqlite.dbapi.functions import require_definition
from statemachines.sqlite.dbapi.options import Keywords, checked_autocommit, checked_level
from statemachines.sqlite.dbapi.pending import returns_cursor
from statemachines.sqlite.parameters import Parameters
from statemachines.sqlite.protocol import Answer


def connect_async(target: Any, **options: Unpack[Keywords]) -> AsyncConnection:
    """The asyncio version of ``connect``. Awaiting the result is optional."""
    return AsyncConnection(target, options)


class AsyncConnection(BaseConnection):
    """The asyncio version of ``Connection``. Cancelling a write ends its transaction."""

    @property
    def isolation_level(self) -> str | None:
        """See ``connect``. It cannot change within a transaction."""
        return self._state.isolation_level

    @isolation_level.setter
    def isolation_level(self, level: str | None) -> None:
        if self.in_transaction and checked_level(level) != self.isolation_level:
            raise sqlite3.ProgrammingError("isolation_level cannot change within a transaction")
        self._state.isolation_level = checked_level(level)

    @property
    def autocommit(self) -> bool | int:
        """See ``connect``. It cannot become True within a transaction."""
        return self._state.autocommit

    @autocommit.setter
    def autocommit(self, value: bool | int) -> None:
        if self.in_transaction and checked_autocommit(value) is True and self.autocommit != 1:
            raise sqlite3.ProgrammingError("autocommit cannot be turned on within a transaction")
        self._state.autocommit = checked_autocommit(value)

    def cursor(self) -> AsyncCursor:
        """Return a new cursor. Awaiting the result is optional."""
        return AsyncCursor(self)

    @returns_cursor
    async def execute(self, sql: str, parameters: Parameters | None = ()) -> AsyncCursor:
        """See ``Connection.execute``."""
        return await self.cursor().execute(sql, parameters)

    @returns_cursor
    async def executemany(self, sql: str, parameters: Iterable[Parameters]) -> AsyncCursor:
        """See ``Connection.executemany``."""
        return await self.cursor().executemany(sql, parameters)

    @returns_cursor
    async def executescript(self, script: str) -> AsyncCursor:
        """See ``Connection.executescript``."""
        return await self.cursor().executescript(script)

    async def execute_fetchall(self, sql: str, parameters: Parameters | None = None) -> list[Any]:
        """Run one statement and return its rows, as in aiosqlite."""
        cursor = await self.execute(sql, parameters)
        return await cursor.fetchall()

    async def execute_insert(self, sql: str, parameters: Parameters | None = None) -> Any:
        """Run one statement and return a row with ``lastrowid``, as in aiosqlite."""
        cursor = await self.execute(sql, parameters)
        cursor._receive(Answer(columns=["last_insert_rowid()"], rows=[(cursor.lastrowid,)]))
        return await cursor.fetchone()

    async def commit(self) -> None:
        """See ``Connection.commit``. If it is cancelled, the outcome is unknown."""
        await self._calls.run_async(self._state.commit())

    async def rollback(self) -> None:
        """See ``Connection.rollback``."""
        await self._calls.run_async(self._state.rollback())

    async def close(self) -> None:
        """See ``Connection.close``."""
        await self._calls.run_async(self._state.close())

    async def create_function(self, name: str = "", *definition: Any, **options: Any) -> None:
        """See ``Connection.create_function``."""
        self._state.check_open()
        await self._calls.run_async(require_definition("function", name, self._state.options))

    create_aggregate = create_window_function = create_function
    """Like ``create_function``."""

    async def create_collation(self, name: str = "", *definition: Any, **options: Any) -> None:
        """See ``Connection.create_collation``."""
        self._state.check_open()
        await self._calls.run_async(require_definition("collation", name, self._state.options))

    def __await__(self) -> Generator[Any, None, Self]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Self:
        """Begin a block that commits at its end, or rolls back if it raises."""
        self._state.check_open()
        return self

    async def __aexit__(self, kind: type | None, *_: object) -> None:
        await self._calls.run_async(self._state.end_block(has_raised=kind is not None))


class AsyncCursor(BaseCursor):
    """The asyncio version of ``Cursor``."""

    def __init__(self, connection: AsyncConnection) -> None:
        super().__init__(connection)
        self.connection = connection

    async def execute(self, sql: str, parameters: Parameters | None = ()) -> Self:
        self._reset()
        steps = self._state.execute(sql, () if parameters is None else parameters, in_parts=True)
        self._receive(await self._calls.run_async(steps))
        return self

    async def executemany(self, sql: str, parameters: Iterable[Parameters]) -> Self:
        self._reset()
        steps = self._state.executemany(sql, parameters)
        self._receive(await self._calls.run_async(steps), is_many=True)
        return self

    async def executescript(self, script: str) -> Self:
        self._reset()
        await self._calls.run_async(self._state.executescript(script))
        return self

    async def fetchone(self) -> Any:
        return next(iter(await self._fetch(1)), None)

    async def fetchmany(self, size: int | None = None) -> list[Any]:
        return await self._fetch(self.arraysize if size is None else size)

    async def fetchall(self) -> list[Any]:
        return await self._fetch(None)

    async def close(self) -> None:
        self._close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Any:
        for row in await self._fetch(1):
            return row
        raise StopAsyncIteration

    def __await__(self) -> Generator[Any, None, Self]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self._close()

    async def _fetch(self, count: int | None) -> list[Any]:
        while rest := self._rest_for(count):
            self._receive_part(rest, await self._calls.run_async(rest.next_part()))
        return self._take(count)
