"""Subscriptions to the events of a machine and to the status of a group."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any, NamedTuple, overload

import attrs

from consensus.calls.callers import AnyCaller, dispatcher_getter
from consensus.calls.dispatcher import Target
from consensus.calls.links import Poll
from consensus.calls.proxies import channel_of
from consensus.calls.streams import SKIP, Stream
from consensus.codec import InvalidValue, ValueCodec
from consensus.machines.method_machine import MethodMachine
from consensus.runtime.timeouts import READ_TIMEOUT_S


class Event[T](NamedTuple):
    """An event that a command published with ``context.emit``.

    Args:
        position: a number that increases with each event and is the same on every member. Pass it
            to ``events`` to resume after this event. It needs 64 bits, and does not fit a float.
        value: a copy of the emitted object.
    """

    position: int
    value: T


@overload
def events(proxy: MethodMachine, *, after: int | None = None) -> Stream[Event[Any]]: ...
@overload
def events[T](
    proxy: MethodMachine, kind: type[T], *, after: int | None = None
) -> Stream[Event[T]]: ...
def events(
    proxy: MethodMachine, kind: type[Any] = object, *, after: int | None = None
) -> Stream[Event[Any]]:
    """Return a stream of a state machine's events, in order and without gaps or duplicates.

    Example::

        for position, order in events(shop, Order): ...

    Args:
        proxy: a proxy for the state machine.
        kind: deliver only instances of this class. All other events are skipped, including those
            whose class is unknown to this program.
        after: the position of the last event that you handled, or 0 to start at the oldest event
            that the group retains. By default, the stream starts at the time of this call. In a
            coroutine, it starts when you enter it with ``async with`` or first read from it.

    Raises:
        EventsCompacted: raised while you read the stream, if the group no longer retains the next
            event, or if a restore or a recovery has discarded the position.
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
        leader: the name of the leader, or None if the member does not know of a leader.
        term: the member's current Raft term.
        members: the peer address of each member by its name.
        learners: the non-voting members.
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
        """Whether ``member`` considers itself the leader.

        It may have been replaced without knowing it yet.
        """
        return self.leader == self.member


def observe(caller: AnyCaller) -> Stream[GroupStatus]:
    """Return a stream of status updates for the group, starting with the current status.

    You get an update when the leader, the term or the membership changes, and when the member
    halts. If you read more slowly than the status changes, you get only the latest status.

    Args:
        caller: a replica, node or client. A client reports the status of the member that it is
            connected to.
    """

    def decode(item: dict[str, Any]) -> GroupStatus:
        members, learners = dict(item["members"]), tuple(item["learners"])
        return GroupStatus(
            item["member"], item["leader"], item["term"], members, learners, item["halted"]
        )

    return Stream(dispatcher_getter(caller), Target(), Poll("status"), READ_TIMEOUT_S, decode)
