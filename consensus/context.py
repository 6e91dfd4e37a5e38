"""Time, timers, random numbers and events for commands. The values are equal on all members.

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

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from datetime import time as datetime_time
from random import Random
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

from consensus.machines.running import (
    EPOCH,
    UNIT_TEST,
    RunningCommand,
    UnitTest,
    running_call,
    running_command,
)
from consensus.machines.timers import pending
from consensus.machines.timers.keys import Key, enumerations_of, key_text
from consensus.machines.timers.local_times import LocalTime
from consensus.runtime.behaviours import ENUM_CLASSES_IN_KEYS, EXTENDED_TIMER_API, UUID7
from consensus.types import Entry

__all__ = [
    "cancel",
    "clock_ms",
    "daily",
    "emit",
    "entry",
    "epoch_ms",
    "group_id",
    "now",
    "random",
    "release",
    "schedule",
    "schedule_unless_pending",
    "testing",
    "time",
    "uuid4",
    "uuid7",
    "version",
    "weekly",
]


def entry() -> Entry:
    """Return the log entry of the running command."""
    return running_command("context.entry()").entry


def now() -> datetime:
    """Return the time at which the running command was proposed, in UTC.

    It has whole milliseconds and follows the wall clocks of a majority, so it can step forward. It
    decreases only when an operator corrects it. In a query it is the current time of the group.
    """
    return EPOCH + timedelta(milliseconds=running_call("context.now()").date_ms())


def time() -> float:
    """Return ``now`` in seconds since the epoch, like ``time.time``."""
    return running_call("context.time()").date_ms() / 1000


def clock_ms() -> int:
    """Return the clock for durations, which no wall clock moves while the group runs.

    In a command it is ``entry().clock_ms``.
    """
    return running_call("context.clock_ms()").clock_ms()


def epoch_ms(clock_ms: int) -> int:
    """Return a time of the clock for durations as a date, in milliseconds since the epoch."""
    return clock_ms + running_call("context.epoch_ms()").time.offset_ms


def group_id() -> str:
    """Return a text that changes with each restore of a backup and each forced new cluster.

    It is empty in a group that has had neither.
    """
    return running_call("context.group_id()").time.group_id


def schedule(
    method: Callable[..., Any],
    /,
    *args: Any,
    at: datetime | None = None,
    after: pending.Duration | None = None,
    every: pending.Duration | LocalTime | None = None,
    key: Key | None = None,
    **named: Any,
) -> None:
    """Call a command of this machine later, once and never early, unless this command raises.

    Example::

        context.schedule(self.close, lot, at=ends, key=lot)

    Members of different enumerations are different keys, but an ``IntEnum`` or ``StrEnum`` member
    equals its value.

    Timers work in every ``MethodMachine`` and ``SqliteMachine``, except in a machine that another
    one wraps, such as ``SessionMachine``.

    If a command catches the exception of another command that it has called, the timers and events
    of that call remain. A ``SqliteMachine`` can undo timers with a savepoint, but the statement
    ``ROLLBACK TO`` undoes only rows.

    Args:
        method: the command. It receives copies of the further arguments.
        at: a date with a time zone, which ``now`` must reach.
        after: seconds or a ``timedelta``, which must elapse.
        every: repeat the call with this period, from ``at``, from ``after`` or after one period.
            The period is elapsed time, so daylight saving time moves the local hour. A result of
            ``daily`` or ``weekly`` keeps a local time instead.
        key: names the timer for ``cancel``. It replaces a pending timer with the same key.

    Raises:
        TypeError: the call does not match a command, or a value has an unsupported type.
        ValueError: the times contradict each other, or a periodic timer has no key.
    """
    running = _running_with_timers("context.schedule()")
    timer = _new_timer(running, at, after, every, key, (method, args, named))
    running.add(pending.change_text(*timer.stored_fields()))


def schedule_unless_pending(
    method: Callable[..., Any],
    /,
    *args: Any,
    key: Key,
    at: datetime | None = None,
    after: pending.Duration | None = None,
    every: pending.Duration | LocalTime | None = None,
    **named: Any,
) -> None:
    """Like ``schedule``, but leave a pending timer with this key as it is.

    A program can call this at each start without restarting the period::

        context.schedule_unless_pending(self.clean_up, every=timedelta(hours=6), key="clean-up")
    """
    running = _running_with_timers("context.schedule_unless_pending()")
    _require_activation(running, "context.schedule_unless_pending()")
    if key is None:
        raise ValueError("context.schedule_unless_pending() needs a key=")
    timer = _new_timer(running, at, after, every, key, (method, args, named))
    running.add(pending.change_text(*timer.stored_fields(), unless_pending=True))


def daily(at: datetime_time, zone: ZoneInfo) -> LocalTime:
    """Return a value for ``every=`` that keeps a local time through daylight saving time.

    Example::

        nine = context.daily(time(9), ZoneInfo("Europe/Berlin"))
        context.schedule(self.open, every=nine, key="open")
    """
    return LocalTime.of(at, zone)


def weekly(weekday: int, at: datetime_time, zone: ZoneInfo) -> LocalTime:
    """Like ``daily``, for one day of each week: from ``calendar.MONDAY``, which is 0, to 6."""
    if not isinstance(weekday, int) or not 0 <= weekday <= 6:
        raise ValueError(f"the weekday is from 0 for Monday to 6 for Sunday, not {weekday!r}")
    return LocalTime.of(at, zone, int(weekday))


def cancel(key: Key) -> None:
    """Cancel this machine's timer with that key, if it has one, unless the command raises."""
    running = _running_with_timers("context.cancel()")
    text, enumerations = key_text(key), _enumerations(running, key)
    fields = [text] if enumerations is None else [text, enumerations]
    running.add(pending.change_text(*fields))


def _new_timer(
    running: RunningCommand,
    at: datetime | None,
    after: pending.Duration | None,
    every: pending.Duration | LocalTime | None,
    key: Key | None,
    call: tuple[Callable[..., Any], tuple[Any, ...], dict[str, Any]],
) -> pending.Timer:
    if at is not None and after is not None:
        raise ValueError("a timer has either at= or after=")
    local = ""
    if isinstance(every, LocalTime):
        _require_activation(running, "a timer at a local time")
        if at is not None or after is not None:
            raise ValueError(
                "a timer at a local time begins at the next such time: omit at=, after="
            )
        local, every_ms = every.text, every.period_ms
    else:
        every_ms = 0 if every is None else pending.duration_ms("every=", every)
    if every is not None and (every_ms <= 0 or key is None):
        raise ValueError("a periodic timer needs a positive every=, and a key= to cancel it")
    if local:
        due_ms = running.date_ms()
    elif at is not None:
        due_ms = pending.date_ms(at)
    elif after is not None:
        due_ms = running.clock_ms() + pending.duration_ms("after=", after)
    elif every_ms:
        due_ms = running.clock_ms() + every_ms
    else:
        raise ValueError("a timer needs at=, after= or every=")
    return pending.Timer(
        call=running.encode_call(*call),
        key="" if key is None else key_text(key),
        is_date=bool(local) or at is not None,
        due_ms=due_ms,
        every_ms=every_ms,
        first_ms=due_ms,
        enumerations=_enumerations(running, "" if key is None else key),
        local=local,
    )


def _enumerations(running: RunningCommand, key: Key) -> str | None:
    if not ENUM_CLASSES_IN_KEYS.applies_in(running.time.release):
        return None
    return enumerations_of(key, type(running.machine)._raftyard_methods.codec.classes)


def _require_activation(running: RunningCommand, user: str) -> None:
    if not EXTENDED_TIMER_API.applies_in(running.time.release):
        raise RuntimeError(
            f"{user} needs Raftyard 0.4 on all members. Upgrade and start them, then call again"
        )


def _running_with_timers(user: str) -> RunningCommand:
    running = running_command(user)
    if not running.time.has_timers:
        raise RuntimeError(
            f"{user} does not work in a machine that another one wraps, or that has its own "
            "position(). Replicate the machine directly, or derive it from DurableMethodMachine"
        )
    return running


def random() -> Random:
    """Return the random number generator of the running command.

    Its seed is the command's position and time in the log, so its numbers can be guessed. Create
    passwords and tokens in the caller, and pass them as arguments.
    """
    return running_command("context.random()").random()


def uuid4() -> UUID:
    """Return a new UUID from ``random``. It is unique, but not secret."""
    return UUID(int=running_command("context.uuid4()").random().getrandbits(128), version=4)


def uuid7() -> UUID:
    """Return a new UUID that is greater than all earlier ones, as a key in the order of creation.

    The order holds even within one millisecond, and after a correction of the time. It holds
    across a restore once the clock has advanced, so advance a stopped test clock after a restore.

    The UUID consists of ``clock_ms``, the command's index and a counter that starts at a hash of
    the log entry. Its last digits vary, but it can be guessed, so do not use it as a secret.
    """
    running = running_command("context.uuid7()")
    if not UUID7.applies_in(running.time.release):  # old members raise the same class
        raise AttributeError(
            "context.uuid7() needs Raftyard 0.8 on all members. Upgrade and start them, then call "
            "again"
        )
    return running.uuid7()


def version() -> int:
    """Return the machine's active version: in a command, the one at its place in the log.

    Example::

        if context.version() >= 2:
            self.sold += 1
    """
    return running_call("context.version()").version()


def release() -> tuple[int, int]:
    """Return the release of Raftyard that the group has activated, such as ``(0, 4)``.

    A group activates a release with its first command after all members run that release. Until
    then, commands give the results of the release before. In a command, this is the release at the
    command's place in the log.
    """
    return running_call("context.release()").time.release


def emit(event: Any) -> None:
    """Send a copy of ``event`` to the machine's subscribers, unless the command raises.

    Raises:
        TypeError: the event has an unsupported type.
        ValueError: the command has emitted 10,000 events, or 8 MiB of them.
    """
    running_command("context.emit()").emit(event)


@contextmanager
def testing(
    now: datetime = datetime(2030, 1, 1, tzinfo=UTC), version: int | None = None
) -> Iterator[UnitTest]:
    """Give commands that are called directly a fixed time and repeatable random numbers.

    ``version`` replaces the machine's declared version as the result of ``context.version()``.

    Example::

        with context.testing() as test:
            order = shop.buy("tea")
            test.advance(timedelta(hours=1))  # also runs the timers
        assert test.events == [order]
    """
    test = UnitTest(now, version=version)
    token = UNIT_TEST.set(test)
    try:
        yield test
    finally:
        UNIT_TEST.reset(token)


testing.__test__ = False  # type: ignore[attr-defined]  # pytest would collect it by its name
