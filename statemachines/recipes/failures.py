"""How recipes call the user's function, log its failures, and pause after them."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import math
import os
import signal
import sys
import threading
import time
import traceback
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator, Hashable, Iterator
from typing import Any, Final

from consensus.runtime.annotations import signature_of
from consensus.runtime.logerrors import loggable
from consensus.runtime.logs import get_logger

log = get_logger(__name__)

FIRST_PAUSE_S: Final = 1.0
PAUSE_S_MAX: Final = 3600.0
SHORT_PAUSE_S_MAX: Final = 60.0
"""For work that other work waits for: an event, or a singleton without an interval."""
LOG_PERIOD_S: Final = 60.0
ITEMS_MAX: Final = 100
REPEATS_MAX: Final = 10


def pause_s(failures: int, most_s: float) -> float:
    """Return the pause after so many consecutive failures. It doubles up to ``most_s``."""
    return max(FIRST_PAUSE_S, min(FIRST_PAUSE_S * 2.0 ** min(failures - 1, 30), most_s))


class LogLimit:
    """Keeps repeated failures from flooding the log.

    In each period, it admits the first failure of ``ITEMS_MAX`` items, and ``REPEATS_MAX`` others.
    Threads share it without a lock, because a race only admits a further line.
    """

    def __init__(self) -> None:
        self._ends_s = -math.inf
        self._items: set[Hashable] = set()
        self._repeats = 0

    def admits(self, item: Hashable) -> bool:
        """Count a failure, and return whether to log it."""
        if (now_s := time.monotonic()) >= self._ends_s:
            self._ends_s, self._items, self._repeats = now_s + LOG_PERIOD_S, set(), 0
        if item not in self._items and len(self._items) < ITEMS_MAX:
            self._items.add(item)
            return True
        self._repeats += 1
        return self._repeats <= REPEATS_MAX


def _check_argument(function: Callable[[Any], object], argument: str) -> None:
    """Raise ``TypeError`` unless ``function`` can be called with one argument."""
    try:
        with contextlib.suppress(ValueError):  # some built-in functions have no signature
            signature_of(function).bind(None)
    except TypeError:
        raise TypeError(f"{function!r} must be a function of one argument, {argument}") from None


def check_function(function: Callable[[Any], object], argument: str, *, is_async: bool) -> None:
    """Raise ``TypeError`` if ``run`` would fail for every item, or finish items without work."""
    # A decorator may supply arguments, and its wrapper still has the original signature.
    if not hasattr(function, "__wrapped__"):
        _check_argument(function, argument)
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError(f"{function!r} contains `yield`, so calling it would not run its body")
    if inspect.iscoroutinefunction(function) and not is_async:
        raise TypeError("a coroutine function needs `await run_async(...)` instead of `run(...)`")


def is_shutdown(error: BaseException) -> bool:
    """Return whether an exception tells the worker to stop, instead of being the work's failure.

    A signal handler raises only in the system's main thread, but there in any greenlet.
    """
    if isinstance(error, SystemExit | KeyboardInterrupt):
        main = threading.main_thread()  # after a fork, its native ID can be that of the parent
        is_native_main = threading.get_native_id() in (main.native_id, os.getpid())
        return is_native_main or threading.current_thread() is main
    return isinstance(error, getattr(sys.modules.get("greenlet"), "GreenletExit", ()))


def error_name(error: BaseException) -> str:
    """Return the name of the class that the user's function has raised."""
    return type(error.__cause__ if isinstance(error, FunctionInterrupted) else error).__name__


def call_blocking(
    function: Callable[[Any], object], argument: object, subject: dict[str, Any]
) -> None:
    """Call a function. If it raises anything but an ``Exception``, the worker must stop."""
    try:
        with _surviving(subject):
            _check_result(function(argument))
    except (asyncio.CancelledError, GeneratorExit) as error:  # the caller is not a coroutine
        raise FunctionInterrupted(f"the function raised {type(error).__name__}") from error


async def call_async(
    function: Callable[[Any], object], argument: object, subject: dict[str, Any]
) -> None:
    """Call a function and await its result. Raise ``CancelledError`` only for a cancelled caller.

    The function gets its own task, so that the caller's count of cancellations is reliable. A
    function that suppresses the cancellation has not finished its work, and does not keep the
    caller running. ``subject`` identifies the work in the log.
    """

    async def call() -> None:
        with _surviving(subject):  # in the task, where ``SystemExit`` would end the event loop
            result = function(argument)
            _check_result(await result if inspect.isawaitable(result) else result)

    caller = asyncio.current_task()
    assert caller is not None
    cancellations = caller.cancelling()
    try:
        await asyncio.create_task(call())
    except asyncio.CancelledError as error:
        if caller.cancelling() > cancellations:
            raise
        raise FunctionInterrupted("the function awaited something cancelled") from error
    except Exception as error:
        if caller.cancelling() <= cancellations:
            raise
        log.error("a function failed while it was being cancelled", **subject, exc_info=error)
    if caller.cancelling() > cancellations:
        raise asyncio.CancelledError


class FunctionInterrupted(RuntimeError):
    """Stands for its cause, a ``BaseException`` that the worker survives."""

    is_loggable = True


@contextlib.contextmanager
def _surviving(subject: dict[str, Any]) -> Iterator[None]:
    """Replace a ``BaseException``, such as a time limit, unless a signal handler can raise it."""
    try:
        yield
    except Exception, asyncio.CancelledError, GeneratorExit:
        raise
    except BaseException as error:
        if is_shutdown(error) or threading.current_thread() is threading.main_thread():
            if isinstance(error, SystemExit) and not _is_from_signal_handler(error):
                log.warning("sys.exit() ends a worker during its work", **subject)
            raise
        raise FunctionInterrupted(f"the function raised {type(error).__name__}") from error


def _is_from_signal_handler(error: BaseException) -> bool:
    """Return whether the traceback includes a function that is installed as a signal handler."""
    handlers = {getattr(signal.getsignal(it), "__code__", None) for it in signal.valid_signals()}
    return any(frame.f_code in handlers for frame, _ in traceback.walk_tb(error.__traceback__))


def _check_result(result: object) -> None:
    """Fail if a function has returned its work instead of doing it, as a lambda can."""
    if isinstance(result, Coroutine):  # ``inspect.iscoroutine`` misses compiled ones
        result.close()
        advice = (
            "the function returned a coroutine, which was not run: await it, or pass the `async "
            "def` function itself, or a functools.partial of it, to `run_async` or `async with "
            "singleton(...)`"
        )
        raise loggable(TypeError(advice))
    if isinstance(result, Generator | AsyncGenerator):
        raise loggable(
            TypeError("the function returned a generator, which was not run: loop over it")
        )
