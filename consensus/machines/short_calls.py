"""Runs the short calls of a durable machine in the event loop.

Passing a call to another thread costs more than most statements of a database. Python code cannot
be interrupted, so this is only for a machine's built-in methods whose store can stop them. Such an
*attempt* either has the result that the call would have in a thread, or raises ``NeedsThread``
without an effect. Members may therefore choose differently for the same command.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Mapping
from time import monotonic
from typing import Any, Final

from consensus.errors import StorageError
from consensus.runtime import fast_paths

BYTES_MAX: Final = fast_paths.limit(64 * 1024, off=0)
"""The longest query, or batch of commands, that is attempted."""
ITERATION_S_MAX: Final = 0.02
"""After attempts have used so much of one iteration of the loop, threads take the other calls."""
STALL_S: Final = 0.1
STALLED_SHARE: Final = 0.05
"""The part of its time that the loop spends in attempts beyond ``STALL_S``, as on a slow disk."""

Rule = Callable[[Any, Mapping[str, Any]], bool]
"""Returns whether a call is probably short, from the machine and the arguments."""


class NeedsThread(StorageError):
    """Abandons a call that is running on the event loop, so that it is retried in a thread.

    Like any ``StorageError``, it never becomes the result of a command.
    """


class _Attempt(threading.local):
    ends_s: float | None = None


ATTEMPT: Final = _Attempt()


def attempt_deadline_s() -> float | None:
    """Return the monotonic deadline for a call that is being attempted on the event loop.

    Your store must finish or abandon the call by that time. In any other call, the result is None.
    """
    return ATTEMPT.ends_s


class ShortCalls:
    """The attempts of one machine in one event loop.

    Args:
        rules: by the function of a method, so that an override has no rule.
    """

    def __init__(self, machine: Any, rules: Mapping[Callable[..., Any], Rule]) -> None:
        self._machine = machine
        self._rules = rules
        self._endings = tuple(f'"{function.__name__}"}}'.encode() for function in rules)
        self._spent_s = 0.0
        self._reset: asyncio.Handle | None = None
        self._paused_until_s = 0.0

    @property
    def has_time(self) -> bool:
        return self._spent_s < ITERATION_S_MAX and monotonic() > self._paused_until_s

    def may_be_short(self, call: Any) -> bool:
        """Return whether a call is worth decoding. It ends with the name of its method."""
        return type(call) is bytes and len(call) <= BYTES_MAX and call.endswith(self._endings)

    def is_short(self, function: Callable[..., Any], arguments: Mapping[str, Any]) -> bool:
        rule = self._rules.get(function)
        return rule is not None and rule(self._machine, arguments)

    def attempt[T](self, run: Callable[[Any], T], argument: Any) -> T:
        """Call a function as an attempt, and count its time."""
        began_s = monotonic()
        try:
            ATTEMPT.ends_s = began_s + ITERATION_S_MAX
            return run(argument)
        finally:
            ATTEMPT.ends_s = None
            took_s = monotonic() - began_s
            self._spent_s += took_s
            if took_s > STALL_S:
                self._paused_until_s = began_s + took_s / STALLED_SHARE
            # A callback after each attempt would cost an iteration of the loop.
            if self._spent_s > ITERATION_S_MAX / 4 and self._reset is None:
                self._reset = asyncio.get_running_loop().call_soon(self._begin_iteration)

    def _begin_iteration(self) -> None:
        self._spent_s, self._reset = 0.0, None
