"""Time, random numbers and events for commands. The values are equal on all members.

::

    from consensus import context

    @command
    def buy(self, item: str) -> Order:
        order = Order(id=context.uuid4(), at=context.now(), item=item)
        context.emit(order)
        return order

The functions also work in unit tests that call a command directly; see ``testing``.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from random import Random
from typing import Any
from uuid import UUID

from consensus.machines.running import (
    EPOCH,
    UNIT_TEST,
    UnitTest,
    running_call,
    running_command,
)
from consensus.types import Entry

__all__ = ["emit", "entry", "now", "random", "testing", "time", "uuid4"]


def entry() -> Entry:
    """Return the log entry of the running command."""
    return running_command("context.entry()").entry


def now() -> datetime:
    """Return the time at which the running command was proposed, in UTC.

    It has whole milliseconds and never decreases from one command to the next. In a query it is
    the current time of the member that answers.
    """
    return EPOCH + timedelta(milliseconds=running_call("context.now()").clock_ms())


def time() -> float:
    """Return ``now`` in seconds since the epoch, like ``time.time``."""
    return running_call("context.time()").clock_ms() / 1000


def random() -> Random:
    """Return the random number generator of the running command.

    Its seed is the command's position and time in the log, so its numbers can be guessed. Create
    passwords and tokens in the caller, and pass them as arguments.
    """
    return running_command("context.random()").random()


def uuid4() -> UUID:
    """Return a new UUID from ``random``. It is unique, but not secret."""
    return UUID(int=running_command("context.uuid4()").random().getrandbits(128), version=4)


def emit(event: Any) -> None:
    """Send a copy of ``event`` to the machine's subscribers, unless the command raises.

    Raises:
        TypeError: the event has an unsupported type.
        ValueError: the command has emitted 10,000 events, or 8 MiB of them.
    """
    running_command("context.emit()").emit(event)


@contextmanager
def testing(now: datetime = datetime(2030, 1, 1, tzinfo=UTC)) -> Iterator[UnitTest]:
    """Give commands that are called directly a fixed time and repeatable random numbers.

    Example::

        with context.testing() as test:
            order = shop.buy("tea")
            test.now += timedelta(hours=1)
        assert test.events == [order]
    """
    test = UnitTest(now)
    token = UNIT_TEST.set(test)
    try:
        yield test
    finally:
        UNIT_TEST.reset(token)


testing.__test__ = False  # type: ignore[attr-defined]  # pytest would collect it by its name
