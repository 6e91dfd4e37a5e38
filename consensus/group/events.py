"""The recent events of each machine.

An event's position is derived from the index of its command, so it is equal on all members.
"""

from __future__ import annotations

import bisect
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Sequence
from operator import itemgetter
from typing import Any, Final

import attrs

from consensus.errors import EventsCompacted
from consensus.group.snapshots import LINE_ITEMS, LinesSnapshot, read_lines
from consensus.machines.running import COMMAND_EVENTS_MAX
from consensus.statemachine import StateSnapshot, Steps

EVENTS_MAX: Final = 50_000
EVENT_BYTES_MAX: Final = 16 * 1024 * 1024
"""Limits of the history of one machine."""

Event = tuple[int, str]


def position_after(index: int) -> int:
    """Return a position between the events of the command at ``index`` and the later ones."""
    return (index + 1) * COMMAND_EVENTS_MAX - 1


@attrs.define
class _History:
    events: deque[Event] = attrs.Factory(deque)
    size: int = 0
    dropped: int = 0
    """Position of the last event that was dropped."""

    def extend(self, events: Iterable[Event]) -> None:
        for position, text in events:
            self.events.append((position, text))
            self.size += len(text)
        while len(self.events) > EVENTS_MAX or self.size > EVENT_BYTES_MAX:
            self.dropped, text = self.events.popleft()
            self.size -= len(text)


class EventHistory:
    """Encoded events by machine; those up to the position ``start`` are unknown."""

    def __init__(self, start: int = 0) -> None:
        self._start = start
        self._machines: defaultdict[str, _History] = defaultdict(_History)

    def __bool__(self) -> bool:
        return bool(self._machines)

    def add(self, machine: str, index: int, texts: Sequence[str]) -> None:
        """Add the events of the command at ``index``."""
        self._machines[machine].extend(enumerate(texts, index * COMMAND_EVENTS_MAX))

    def read(self, machine: str, after: int, limit: int) -> list[Event]:
        """Return up to ``limit`` events after a position; after 0, the oldest ones that are kept.

        Raises:
            EventsCompacted: an event after that position was dropped.
        """
        history = self._machines.get(machine) or _History()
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
        copies = [(name, each.dropped, list(each.events)) for name, each in self._machines.items()]

        def lines() -> Iterator[Any]:
            yield "", self._start, []
            for name, dropped, events in copies:
                for first in range(0, len(events) or 1, LINE_ITEMS):
                    yield name, dropped, events[first : first + LINE_ITEMS]

        return LinesSnapshot(lines)

    def load_steps(self, chunks: Iterable[bytes]) -> Steps[None]:
        """Fill a new history from a snapshot."""
        return read_lines(chunks, self._load)

    def _load(self, machine: str, dropped: int, events: list[Event]) -> None:
        if machine:
            self._machines[machine].dropped = dropped
            self._machines[machine].extend(events)
        else:
            self._start = dropped
