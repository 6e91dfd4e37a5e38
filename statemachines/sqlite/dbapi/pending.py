"""Lets ``async with`` take the cursor of a statement, as in aiosqlite."""

from __future__ import annotations

import functools
from collections.abc import Callable, Coroutine, Generator
from contextlib import AbstractAsyncContextManager
from types import MethodType
from typing import Any, TypeVar

C = TypeVar("C", bound=AbstractAsyncContextManager[Any])


class PendingCursor(Coroutine[Any, Any, C]):
    """A coroutine that returns a cursor. ``async with`` awaits it, and later closes the cursor."""

    def __init__(self, coroutine: Coroutine[Any, Any, C]) -> None:
        self._coroutine = coroutine

    def send(self, value: Any) -> Any:
        return self._coroutine.send(value)

    def throw(self, *error: Any) -> Any:
        return self._coroutine.throw(*error)

    def close(self) -> None:
        self._coroutine.close()

    def __await__(self) -> Generator[Any, None, C]:
        return self._coroutine.__await__()

    async def __aenter__(self) -> C:
        self._cursor = await self._coroutine
        return self._cursor

    async def __aexit__(self, *error: Any) -> None:
        await self._cursor.__aexit__(*error)


class _Method:
    """Has the attributes of its function, so that ``inspect.iscoroutinefunction`` accepts it."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self._function = function
        attributes = (*functools.WRAPPER_ASSIGNMENTS, "__code__", "__defaults__", "__kwdefaults__")
        functools.update_wrapper(self, function, attributes)

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        return self if instance is None else MethodType(self, instance)

    def __call__(self, /, *arguments: Any, **keywords: Any) -> PendingCursor[Any]:
        return PendingCursor(self._function(*arguments, **keywords))


def returns_cursor[**P, C: AbstractAsyncContextManager[Any]](
    method: Callable[P, Coroutine[Any, Any, C]],
) -> Callable[P, PendingCursor[C]]:
    """Make an asynchronous method return a ``PendingCursor``."""
    return _Method(method)
