"""Blocking methods that coroutines await as ``object.method.aio(...)``, like those of a proxy."""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any, Concatenate, Generic, ParamSpec, TypeVar, overload

from consensus.runtime.threads import in_thread

P = ParamSpec("P")
T = TypeVar("T")


class BlockingMethod(Generic[P, T]):
    """A bound method with an awaitable form."""

    def __init__(self, method: Callable[P, T]) -> None:
        functools.update_wrapper(self, method)
        self._method = method

    def __call__(self, *args: P.args, **named: P.kwargs) -> T:
        return self._method(*args, **named)

    async def aio(self, *args: P.args, **named: P.kwargs) -> T:
        """Call the method without blocking the running event loop."""
        return await in_thread(functools.partial(self._method, *args, **named))


class with_aio(Generic[P, T]):
    """Turns a method into a ``BlockingMethod``."""

    def __init__(self, function: Callable[Concatenate[Any, P], T]) -> None:
        functools.update_wrapper(self, function)
        self._function = function

    def __call__(self, instance: Any, /, *args: P.args, **named: P.kwargs) -> T:
        return self._function(instance, *args, **named)

    @overload
    def __get__(self, instance: None, owner: type) -> Callable[Concatenate[Any, P], T]: ...

    @overload
    def __get__(self, instance: object, owner: type) -> BlockingMethod[P, T]: ...

    def __get__(self, instance: object, owner: type) -> Any:
        if instance is None:
            return self._function
        return BlockingMethod(self._function.__get__(instance, owner))
