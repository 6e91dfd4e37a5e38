"""The command or query that is running, as ``consensus.context`` sees it.

Each call runs in an empty ``contextvars.Context``. It inherits nothing from its caller, such as the
precision of ``decimal``, and what it sets does not reach the next call.
"""

from __future__ import annotations

import copy
import itertools
import time
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from datetime import UTC, datetime, timedelta
from random import Random
from typing import Any, Final

import attrs

from consensus.statemachine import T
from consensus.types import Entry

EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)

COMMAND_EVENTS_MAX: Final = 10_000
COMMAND_EVENT_BYTES_MAX: Final = 8 * 1024 * 1024


class RunningCall:
    """A query of ``machine``, or the loading of its state if ``may_change``."""

    is_atomic = True
    """False in a command that is not declared as atomic."""

    def __init__(self, machine: Any, clock_ms: Callable[[], int], may_change: bool = False) -> None:
        self.machine = machine
        self.may_change = may_change
        self._clock_ms = clock_ms

    def clock_ms(self) -> int:
        return self._clock_ms()

    def run(self, function: Callable[..., T], /, *args: Any) -> T:
        """Call ``function`` as this call. Pass this method to ``Context.run``."""
        RUNNING.set(self)
        return function(*args)


class RunningCommand(RunningCall):
    """A command of ``machine``, with the encoded events that it has emitted."""

    may_change = True
    _random: Random | None = None
    _event_bytes = 0

    def __init__(self, machine: Any, entry: Entry) -> None:
        self.machine = machine
        self.entry = entry
        self.events: list[str] = []

    def clock_ms(self) -> int:
        return self.entry.clock_ms

    def random(self) -> Random:
        # The seed is part of the log's meaning and must never change.
        if self._random is None:
            term, index, clock_ms, _ = self.entry
            self._random = Random(f"{term} {index} {clock_ms}")
        return self._random

    def repetition(self, machine: Any) -> RunningCommand:
        """Return this command, as far as it has run, for a copy of its machine."""
        other = RunningCommand(machine, self.entry)
        other.events, other._random = list(self.events), copy.copy(self._random)
        return other

    def emit(self, event: Any) -> None:
        text = type(self.machine)._raftyard_methods.codec.dumps(event)
        self._event_bytes += len(text)
        if len(self.events) >= COMMAND_EVENTS_MAX or self._event_bytes > COMMAND_EVENT_BYTES_MAX:
            raise ValueError(
                f"a command can emit {COMMAND_EVENTS_MAX} events "
                f"of together {COMMAND_EVENT_BYTES_MAX} bytes"
            )
        self.events.append(text)


@attrs.define
class UnitTest:
    """The time of commands that are called directly, and the events that they have emitted."""

    now: datetime
    events: list[Any] = attrs.Factory(list)
    indexes: Iterator[int] = attrs.field(factory=lambda: itertools.count(1), repr=False)


RUNNING: Final[ContextVar[RunningCall | None]] = ContextVar("running call", default=None)
UNIT_TEST: Final[ContextVar[UnitTest | None]] = ContextVar("unit test", default=None)
_indexes: Final = itertools.count(1)


def running_call(user: str) -> RunningCall:
    """Return the running call; raise ``RuntimeError``, which names ``user``, if there is none."""
    running = RUNNING.get()
    if running is None:
        raise RuntimeError(f"{user} works only in methods with @command or @query")
    return running


def running_command(user: str) -> RunningCommand:
    """Return the running command; see ``running_call``."""
    running = RUNNING.get()
    if not isinstance(running, RunningCommand):
        raise RuntimeError(f"{user} works only in methods with @command")
    return running


def direct_clock_ms() -> int:
    """Return the time for a call on a machine that belongs to no node."""
    test = UNIT_TEST.get()
    if test is None:
        return time.time_ns() // 1_000_000
    return (test.now.astimezone(UTC) - EPOCH) // timedelta(milliseconds=1)


def direct_entry() -> Entry:
    """Return the entry for a command on a machine that belongs to no node."""
    test = UNIT_TEST.get()
    return Entry(1, next(test.indexes if test else _indexes), direct_clock_ms(), b"")
