"""Subscriptions to the events of a machine and to the status of a group."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any, Generic, NamedTuple, TypeVar, overload

import attrs

from consensus.calls.callers import AnyCaller, dispatcher_getter
from consensus.calls.dispatcher import Target
from consensus.calls.links import Poll
from consensus.calls.proxies import channel_of
from consensus.calls.streams import SKIP, Stream
from consensus.codec import InvalidValue, ValueCodec
from consensus.machines.method_machine import MethodMachine
from consensus.runtime.timeouts import READ_TIMEOUT_S

T = TypeVar("T")


class Event(NamedTuple, Generic[T]):
    """What a command passed to ``context.emit``.

    Args:
        position: increases with each event and is equal on all members; see ``events``.
        value: a copy of the emitted object.
    """

    position: int
    value: T


@overload
def events(proxy: MethodMachine, *, after: int | None = None) -> Stream[Event[Any]]: ...
@overload
def events(
    proxy: MethodMachine, kind: type[T], *, after: int | None = None
) -> Stream[Event[T]]: ...
def events(
    proxy: MethodMachine, kind: type[Any] = object, *, after: int | None = None
) -> Stream[Event[Any]]:
    """Return the events of a machine in order, without gaps or duplicates.

    Example::

        for position, order in events(shop, Order): ...

    Args:
        proxy: of the machine.
        kind: skip events that are not instances of this class, also those of a class that this
            program does not know.
        after: the position of the last event that was handled, or 0 for the oldest that the group
            keeps. By default the stream begins now; in a coroutine, when it is entered with
            ``async with`` or first read.

    Raises:
        EventsCompacted: when it is read, if the group no longer keeps the next event, or has not
            reached the position, as after the restore of a backup.
    """
    channel, options = channel_of(proxy, "events")
    if after is not None and (type(after) is not int or after < 0):
        raise ValueError(f"after must be the position of an event or 0, not {after!r}")
    check_kind(kind)

    def decode(item: tuple[int, str]) -> Any:
        value = decode_event(channel.machine._raftyard_methods.codec, item[1], kind)
        return value if value is SKIP else Event(item[0], value)

    stream = channel.subscribe(Poll("events", cursor=after), options, decode)
    if after is None and asyncio._get_running_loop() is None:
        stream.__enter__()
    return stream


def check_kind(kind: type[Any]) -> None:
    """Raise ``TypeError`` unless events can be selected by ``kind``."""
    try:
        isinstance(None, kind)
    except TypeError:
        raise TypeError(f"kind must be a class, not {kind!r}; pass a position as after=") from None


def decode_event(codec: ValueCodec, text: str, kind: type[Any]) -> Any:
    """Return the value of an event, or ``SKIP`` if it is not an instance of ``kind``."""
    try:
        value = codec.loads(text)
    except InvalidValue:  # such as an event of a newer release of the machine
        if issubclass(codec.class_of(text) or object, kind):
            raise
        return SKIP
    return value if isinstance(value, kind) else SKIP


def select_event(codec: ValueCodec, text: str, kind: Any, belongs: bool | None) -> Any:
    """Like ``decode_event`` for a named consumer; ``belongs`` is from ``EventJudge``.

    Raises:
        InvalidValue: the event belongs to the consumer, or may do so, and cannot be delivered.
    """
    try:
        value = codec.loads(text)
    except InvalidValue:
        own = codec.class_of(text)
        is_foreign = belongs is False if own is None else not (belongs or issubclass(own, kind))
        if is_foreign:
            return SKIP
        raise
    if value is None and text != "null":  # the program has declared that its class is dropped
        return SKIP
    if isinstance(value, kind):
        return value
    if belongs:
        raise InvalidValue(f"only the member's program counts {type(value).__name__} as its kind")
    return SKIP


@attrs.frozen(slots=True)
class GroupStatus:
    """What one member knows about its group.

    Args:
        member: the name of that member.
        leader: the name of the leader, or None if it knows none.
        term: its term.
        members: the peer address of each member by its name.
        learners: the members without a vote.
        halted: why that member has halted; empty while it runs.
    """

    member: str
    leader: str | None
    term: int
    members: Mapping[str, str]
    learners: tuple[str, ...]
    halted: str

    @property
    def is_leader(self) -> bool:
        """Whether ``member`` leads. It may not know yet that another has replaced it."""
        return self.leader == self.member


def observe(caller: AnyCaller) -> Stream[GroupStatus]:
    """Return the status now and after each change of leader, term or members, and after a halt.

    A reader that is slower than the changes gets the latest status.

    Args:
        caller: a replica or node; or a client, which reports the member that it uses.
    """

    def decode(item: dict[str, Any]) -> GroupStatus:
        members, learners = dict(item["members"]), tuple(item["learners"])
        return GroupStatus(
            item["member"], item["leader"], item["term"], members, learners, item["halted"]
        )

    return Stream(dispatcher_getter(caller), Target(), Poll("status"), READ_TIMEOUT_S, decode)
