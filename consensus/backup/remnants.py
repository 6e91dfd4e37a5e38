"""The users' values in the framework's sections of a snapshot: results, events and timers."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any

from consensus.machines.state.frames import Section
from consensus.machines.timers.pending import Timer
from consensus.services.events.consumers import ConsumerState
from consensus.services.snapshots import CALLS, EVENTS, LinesSnapshot, read_lines
from consensus.services.time.failing import FAILURES
from consensus.services.time.schedule import TIME


class Remnants:
    """Counts these values by their description, while it removes those that nobody needs.

    Attributes:
        removed: results, timer failures, and events that all named consumers have handled.
        kept: the other events, and pending and kept timers.
    """

    def __init__(self) -> None:
        self.removed: Counter[str] = Counter()
        self.kept: Counter[str] = Counter()

    def scrubbed(self, section: Section) -> Iterator[bytes]:
        """Return the new content of a section. That of any other section is unchanged."""
        filters = {CALLS: self._calls, EVENTS: self._events, TIME: self._timers}
        if section.name not in filters:
            return section.chunks
        lines = filters[section.name](_lines(section.chunks))
        return LinesSnapshot(lambda: lines).chunks()

    def _calls(self, lines: Iterable[Any]) -> Iterator[Any]:
        """Keep the records, which alone decide whether a repeated call is applied."""
        for kind, items in lines:
            if kind == "results":
                self.removed["results of calls"] += sum(bool(text) for _, text in items)
            else:
                yield kind, items

    def _events(self, lines: Iterable[Any]) -> Iterator[Any]:
        """Drop events as a full history does. A machine's consumers precede its events."""
        consumers: dict[str, dict[str, int]] = {}
        last_dropped: dict[str, int] = {}
        for machine, dropped, events, *rest in lines:
            last_dropped.setdefault(machine, dropped)
            positions = consumers.setdefault(machine, {})
            if rest:
                for name, fields in rest[0].items():
                    positions[name] = ConsumerState(*fields).position
            unhandled = []
            for position, text in events:
                waiting = [name for name, handled in positions.items() if handled < position]
                for name in waiting:
                    self.kept[f"events of {machine} that wait for the consumer {name!r}"] += 1
                if waiting:
                    unhandled.append((position, text))
                else:
                    self.removed[f"past events of {machine}"] += 1
                    last_dropped[machine] = position
            yield machine, last_dropped[machine], unhandled, *rest

    def _timers(self, lines: Iterable[Any]) -> Iterator[Any]:
        for line in lines:
            machine, head, *rows = line
            if not machine:
                self.removed["failed timers"] += len(head.pop(FAILURES, ()))
            for _, *fields in rows:
                timer = Timer(*fields)
                kind = "kept" if timer.is_kept else "pending"
                self.kept[f"{kind} timers of {machine}.{timer.method}"] += 1
            yield line


def described(counts: Counter[str]) -> list[str]:
    """Return a line for each kind of value that has occurred."""
    return [f"{subject}: {count}" for subject, count in counts.items() if count]


def _lines(chunks: Iterable[bytes]) -> Iterator[Any]:
    lines: list[Any] = []
    for _ in read_lines(chunks, lambda *items: lines.append(items)):
        yield from lines
        lines.clear()
