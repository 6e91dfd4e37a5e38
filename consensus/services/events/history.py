"""The recent events of each machine, and the older ones that its named consumers still need.

An event's position is derived from the index of its command, so it is equal on all members.
Positions jump at a restore; see ``consensus.runtime.restores``.
"""

from __future__ import annotations

import bisect
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Sequence
from operator import itemgetter
from typing import Any, Final

import attrs

from consensus.errors import EventsCompacted
from consensus.machines.outcomes.results import refusal_result
from consensus.machines.router import Router
from consensus.problems import Code, Problem, advised
from consensus.runtime.logs import get_logger
from consensus.runtime.restores import (
    first_position,
    is_in_gap,
    moved_by,
    original_position,
    position_after,
)
from consensus.services.events.consumers import (
    CONSUMERS_MAX,
    PRESENT,
    ConsumerState,
    decode_command,
)
from consensus.services.names import current_name
from consensus.services.snapshots import LINE_ITEMS, LinesSnapshot, read_lines
from consensus.statemachine import GroupTime, StateSnapshot, Steps
from consensus.types import Entry

log = get_logger(__name__)

EVENTS_MAX: Final = 50_000
EVENT_BYTES_MAX: Final = 16 * 1024 * 1024
"""Limits of the history of one machine."""
UNCONSUMED_MAX: Final = 500_000
UNCONSUMED_BYTES_MAX: Final = 128 * 1024 * 1024
"""Its limits while a named consumer has not handled the oldest event."""

Event = tuple[int, str]


def describe_missed(machine: str, name: str, missed: int) -> Problem:
    """Return the problem of a consumer whose next events were dropped."""
    return advised(
        Code.CONSUMER_MISSED_EVENTS,
        f"the consumer {name!r} of {machine} has missed {missed} events, because it was more than "
        f"{UNCONSUMED_MAX} events or {UNCONSUMED_BYTES_MAX} bytes behind",
        [name],
    )


@attrs.define
class _History:
    events: deque[Event] = attrs.Factory(deque)
    size: int = 0
    dropped: int = 0
    """Position of the last event that was dropped."""
    consumers: dict[str, ConsumerState] = attrs.Factory(dict)
    groups: list[tuple[int, str]] = attrs.Factory(list)
    """The first position and the identity of each group that has emitted events. It is kept
    from the first consumer on."""
    since_ms: int = 0
    """When the first consumer was created. In IDs it tells separately founded groups apart."""

    def copy(self) -> _History:
        return attrs.evolve(
            self, events=self.events.copy(), consumers={**self.consumers}, groups=[*self.groups]
        )

    def extend(self, events: Iterable[Event]) -> None:
        for position, text in events:
            self.events.append((position, text))
            self.size += len(text)

    def exceeds(self, share: float) -> bool:
        """Return whether it holds more than a share of the limits for unconsumed events."""
        return len(self.events) > UNCONSUMED_MAX * share or self.size > UNCONSUMED_BYTES_MAX * share

    def behind(self) -> list[str]:
        """Return the consumers that still need the oldest event."""
        oldest = self.events[0][0]
        return [name for name, each in self.consumers.items() if each.position < oldest]

    def trim(self, machine: str) -> None:
        while len(self.events) > EVENTS_MAX or self.size > EVENT_BYTES_MAX:
            if self.consumers and self.behind() and not self.exceeds(1):
                return
            self.dropped, text = self.events.popleft()
            self.size -= len(text)
            for name, state in self.consumers.items():
                if state.position < self.dropped:
                    self.consumers[name] = attrs.evolve(state, missed=state.missed + 1)
                    if not state.missed:
                        log.error("a consumer has missed events", machine=machine, consumer=name)


class EventHistory:
    """Encoded events by machine. ``router`` knows the former names of machines."""

    def __init__(self, router: Router | None = None) -> None:
        self._router = router or Router()
        self.time = GroupTime()
        """Tells the restores. ``EventService`` replaces it with the time of its group."""
        self._start = 0
        """The events up to this position are unknown; snapshots of release 0.2.0 can set it."""
        self._machines: defaultdict[str, _History] = defaultdict(_History)

    def __bool__(self) -> bool:
        return bool(self._machines)

    def _name(self, stored: str) -> str:
        """Return the name of the history for a machine's name in the log."""
        if stored in self._machines:
            return stored
        return current_name(self._router, stored) or stored

    def add(
        self,
        machine: str,
        index: int,
        texts: Sequence[str],
        group: str = "",
        *,
        appends: bool = False,
    ) -> None:
        """Add the events of the command at ``index``; ``group`` is the group's identity there.

        With ``appends``, they follow the events that this index already has.
        """
        history, first = self._machines[machine], first_position(index, self.time.restores)
        if appends:
            first = max(first, (history.events[-1][0] if history.events else history.dropped) + 1)
        if history.groups and history.groups[-1][1] != group:
            history.groups.append((first, group))
        history.extend(enumerate(texts, first))
        history.trim(machine)

    def apply(self, entry: Entry, group: str = "") -> Any:
        """Apply a command of a consumer. Returns its position; None if it has another owner."""
        call = decode_command(entry.command)
        machine, name = self._name(call.arguments["machine"]), call.arguments["name"]
        history = self._machines[machine]
        state = history.consumers.get(name)
        if call.method == "remove":
            history.consumers.pop(name, None)
            history.trim(machine)
            return state is not None
        if call.method == "skip":
            call.method, call.arguments["position"] = "advance", history.dropped
        restores = self.time.restores
        oldest, present = max(history.dropped, self._start), position_after(entry.index, restores)
        if state is None and call.method in ("claim", "create"):
            if len(history.consumers) >= CONSUMERS_MAX:
                return refusal_result(f"{machine} has {CONSUMERS_MAX} consumers; remove some first")
            state = ConsumerState(oldest if call.method == "claim" else present)
            if not history.groups:
                history.groups, history.since_ms = [(0, group)], entry.clock_ms
        if call.method == "move":
            position = call.arguments["position"]
            position = {0: oldest, PRESENT: present}.get(position, position)
            if state is None:
                return refusal_result(f"{machine} has no consumer {name!r}")
            if not oldest <= position <= present:
                return refusal_result(f"{machine} has only the positions {oldest} to {present}")
            if is_in_gap(position, restores):
                return refusal_result(f"a restore has discarded the position {position}")
            state = state.moved(position)
        elif state is not None and call.method != "create":
            state = state.after(call, entry.clock_ms, group)
        if state is None:
            return None
        if state.position >= history.dropped:  # it had received the events before they were dropped
            state = attrs.evolve(state, missed=0)
        history.consumers[name] = state
        history.trim(machine)
        return state.position

    def move_behind_gap(self) -> None:
        """Move all positions that the latest restore has not kept, including the consumers'."""
        restores = self.time.restores
        last, distance = position_after(restores[-1].last_index, restores), moved_by(restores)

        def moved(position: int) -> int:
            return position + distance if position > last else position

        for history in self._machines.values():
            history.events = deque((moved(position), text) for position, text in history.events)
            history.dropped = moved(history.dropped)
            for name, state in history.consumers.items():
                history.consumers[name] = attrs.evolve(state, position=moved(state.position))

    def postpone(self, by_ms: int) -> None:
        """Move the end of each consumer's claim, because the clock has jumped."""
        for history in self._machines.values():
            for name, state in history.consumers.items():
                if state.owner:
                    history.consumers[name] = attrs.evolve(
                        state, expires_ms=state.expires_ms + by_ms
                    )

    def consumers(self, machine: str) -> dict[str, ConsumerState]:
        """Return the consumers of a machine by name."""
        return dict((self._machines.get(machine) or _History()).consumers)

    def unhandled(self) -> Iterator[tuple[str, list[str], Event]]:
        """Yield each event that named consumers have not handled, after its machine and them."""
        for machine, history in self._machines.items():
            states = history.consumers.items()
            if states:
                for event in history.events:
                    if waiting := [name for name, each in states if each.position < event[0]]:
                        yield machine, waiting, event

    def count_after(self, machine: str, position: int) -> int:
        """Return how many of the events that are kept follow a position."""
        events = (self._machines.get(machine) or _History()).events
        return len(events) - bisect.bisect_right(events, position, key=itemgetter(0))

    def event_id(self, machine: str, position: int) -> str:
        """Return the ID of an event of a machine that has consumers. A restore keeps it."""
        groups, since_ms = self._machines[machine].groups, self._machines[machine].since_ms
        position = original_position(position, self.time.restores)
        _, group = groups[bisect.bisect_right(groups, position, key=itemgetter(0)) - 1]
        return f"{since_ms:x}{group}-{position}"

    def problems(self) -> Iterator[Problem]:
        """Yield a problem for each consumer that has missed events, or is close to that."""
        for machine, history in self._machines.items():
            for name, state in history.consumers.items():
                if state.missed:
                    yield describe_missed(machine, name, state.missed)
            if not history.exceeds(0.5):
                continue
            for name in history.behind():
                yield advised(
                    Code.CONSUMER_BEHIND,
                    f"the consumer {name!r} of {machine} is {len(history.events)} events "
                    f"behind, and misses events beyond {UNCONSUMED_MAX} or {UNCONSUMED_BYTES_MAX} "
                    "bytes",
                    [name],
                )

    def read(self, machine: str, after: int, limit: int) -> list[Event]:
        """Return up to ``limit`` events after a position; after 0, the oldest ones that are kept.

        Raises:
            EventsCompacted: an event after that position was dropped, or a restore has discarded
                the position.
        """
        history = self._machines.get(machine) or _History()
        if is_in_gap(after, self.time.restores):
            raise EventsCompacted(
                f"the group was restored or recovered without the command at position {after}. "
                "Subscribe again, then read the state"
            )
        if 0 < after < max(history.dropped, self._start):
            raise EventsCompacted(
                f"events of {machine} after position {after} have left the history, which holds "
                f"{EVENTS_MAX} events or {EVENT_BYTES_MAX} bytes: read the state, subscribe again"
            )
        events = history.events
        first = bisect.bisect_right(events, after, key=itemgetter(0))
        return [events[each] for each in range(first, min(first + limit, len(events)))]

    def snapshot(self) -> StateSnapshot:
        """Return a frozen copy for ``load_steps``."""
        copies = [(name, each.copy()) for name, each in self._machines.items()]

        def lines() -> Iterator[Any]:
            yield "", self._start, []
            for name, history in copies:
                dropped, events = history.dropped, list(history.events)
                if history.groups:  # the machine has had a consumer
                    states = {key: attrs.astuple(each) for key, each in history.consumers.items()}
                    yield name, dropped, [], states, history.groups, history.since_ms
                for first in range(0, len(events) or 1, LINE_ITEMS):
                    yield name, dropped, events[first : first + LINE_ITEMS]

        return LinesSnapshot(lines)

    def load_steps(self, chunks: Iterable[bytes]) -> Steps[None]:
        """Fill a new history from a snapshot."""
        yield from read_lines(chunks, self._load)
        for stored in list(self._machines):
            # Release 0.3.0 began a second history under the new name; that one continues.
            name = current_name(self._router, stored)
            if name and name not in self._machines:
                self._machines[name] = self._machines.pop(stored)

    def _load(
        self,
        machine: str,
        dropped: int,
        events: list[Event],
        consumers: dict[str, list[Any]] | None = None,
        groups: Iterable[tuple[int, str]] = (),
        since_ms: int = 0,
    ) -> None:
        if not machine:
            self._start = dropped
            return
        history = self._machines[machine]
        history.dropped = dropped
        history.extend(events)
        if consumers is not None:
            history.since_ms = since_ms
            history.consumers = {name: ConsumerState(*each) for name, each in consumers.items()}
            history.groups = [(first, group) for first, group in groups]
