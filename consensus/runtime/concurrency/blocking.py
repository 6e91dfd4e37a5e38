"""Runs a coroutine in the calling thread, without an event loop.

Such a coroutine waits only by ``await block(...)``. So blocking and asynchronous callers share
the code that numbers and repeats their calls.
"""

from __future__ import annotations

import types
from collections.abc import Callable, Coroutine, Generator
from typing import Any


@types.coroutine
def block(function: Callable[..., object], *arguments: Any) -> Generator[Any]:
    """Let ``run_blocking`` call a function that waits.

    An exception in that function closes the coroutine instead of being raised in it. It comes from
    a signal handler or from gevent, and must not be taken for the outcome of an attempt.
    """
    yield function, arguments


def run_blocking[T](call: Coroutine[Any, Any, T]) -> T:
    """Return the result of a coroutine."""
    try:
        while True:
            try:
                function, arguments = call.send(None)
            except StopIteration as end:
                result: T = end.value
                return result
            function(*arguments)
    finally:
        call.close()
