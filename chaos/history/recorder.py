"""Writes a history file during a run."""

from __future__ import annotations

import itertools
import json
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import attrs

from chaos.history.counts import MethodCounts
from chaos.history.format import (
    FORMAT_VERSION,
    AvailabilityEvent,
    Compaction,
    FaultEvent,
    MemberState,
    Notice,
    Operation,
    Outcome,
    Watcher,
    WatchEvent,
)


class Recorder:
    """Appends a run's events to a file in the order in which they happen. Not thread-safe.

    Args:
        path: the file; an existing one is replaced.
    """

    def __init__(
        self, path: Path, header: Mapping[str, Any], clock: Callable[[], int] = time.monotonic_ns
    ) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        self.outcomes = dict.fromkeys(Outcome, 0)
        """Number of completed operations by outcome."""
        self.methods: defaultdict[str, MethodCounts] = defaultdict(MethodCounts)
        """The same for each method."""
        self.writes = 0
        """Number of answered operations that are not reads."""
        self.fault_events: list[FaultEvent] = []
        self._clock = clock
        self._next = 0
        # Python and JSON have the same escape for a lone surrogate.
        self._file = path.open("w", encoding="utf-8", errors="backslashreplace")
        self._write("header", {"version": FORMAT_VERSION, **header})

    def invoke(
        self,
        process: int,
        f: str,
        key: str,
        value: str | None = None,
        expected: int | None = None,
        input: Any = None,
    ) -> Operation:
        """Record that an operation is about to be sent, and return it."""
        operation = Operation(
            self._next, process, f, key, start=0, value=value, expected=expected, input=input
        )
        fields = {"p": process, "f": f, "k": key}
        optional = {"v": value, "expected": expected, "in": input}
        fields.update((name, field) for name, field in optional.items() if field is not None)
        operation.start = self._write("invoke", fields)
        return operation

    def complete(self, operation: Operation, outcome: Outcome) -> None:
        """Record the outcome of an operation, whose other fields are already set."""
        operation.outcome = outcome
        self.outcomes[outcome] += 1
        self.methods[operation.method].add(operation)
        fields: dict[str, Any] = {"op": operation.id, "node": operation.node}
        if outcome is Outcome.OK:
            self.writes += operation.may_write
            fields["rev"] = operation.revision
            if operation.f == "cas":
                fields["applied"] = operation.applied
            if operation.f == "get" or (operation.f == "cas" and not operation.applied):
                fields |= {"v": operation.seen, "mod": operation.seen_revision}
        if operation.output is not None:
            fields["out"] = operation.output
        optional = {
            "err": operation.error,
            "encoded": operation.encoded_output,
            "refused": operation.refused,
            "traceback": operation.traceback,
        }
        fields.update((name, field) for name, field in optional.items() if field)
        now = self._write(outcome.value, fields)
        operation.end = None if outcome is Outcome.UNKNOWN else now

    def fault(
        self,
        kind: str,
        phase: str,
        target: Sequence[str],
        evidence: str = "",
        effective: bool = True,
        number: int = 0,
    ) -> None:
        """Record a ``FaultEvent`` that happens now."""
        event = FaultEvent(0, kind, phase, tuple(target), evidence, effective, number)
        fields = attrs.asdict(event, filter=attrs.filters.exclude("t", "number"))
        now = self._write("fault", {**fields, "n": number})
        self.fault_events.append(attrs.evolve(event, t=now))

    def availability(self, event: AvailabilityEvent) -> None:
        self._write("available", attrs.asdict(event))

    def compaction(self, revision: int) -> Compaction:
        """Record that the administrator is about to request a compaction."""
        number = self._next
        return Compaction(number, revision, self._write("compaction", {"rev": revision}))

    def compacted(self, compaction: Compaction) -> None:
        compaction.end = self._write("compacted", {"of": compaction.id})

    def status(self, member: str, role: str, term: int = 0) -> None:
        self._write("status", {"node": member, "role": role, "term": term})

    def watch(self, member: str, events: Iterable[WatchEvent]) -> None:
        """Record all events that a member returned, in order, one line per revision."""
        for revision, group in itertools.groupby(events, key=lambda event: event.revision):
            pairs = [[event.key, event.value] for event in group]
            self._write("watch", {"w": member, "rev": revision, "events": pairs})
        self._write("watch", {"w": member, "rev": 0, "events": []})  # even if there were none

    def watcher(self, watcher: Watcher) -> Watcher:
        """Record that a client starts a watch, and set its id."""
        watcher.id = self._next
        fields = attrs.asdict(watcher, filter=attrs.filters.exclude("id", "key", "notices"))
        self._write("watcher", {"k": watcher.key, **fields})
        return watcher

    def notice(self, watcher: Watcher, notice: Notice) -> None:
        events = [attrs.astuple(event, recurse=False) for event in notice.events]
        fields = {"w": watcher.id, "kind": notice.kind, "rev": notice.revision, "events": events}
        if notice.compact_revision:
            fields["compact"] = notice.compact_revision
        self._write("notice", fields)

    def state(self, state: MemberState) -> None:
        fields = {
            "member": state.member,
            "position": state.position,
            "hash": state.hash,
            "compact": state.compact_revision,
            "parts": state.parts,
            "problems": state.problems,
        }
        self._write("state", fields)

    def close(self, footer: Mapping[str, Any] | None = None) -> None:
        """Write the footer and close the file. Safe to call twice."""
        if not self._file.closed:
            if footer is not None:
                self._write("footer", footer)
            self._file.close()

    def __enter__(self) -> Recorder:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _write(self, e: str, fields: Mapping[str, Any]) -> int:
        now = self._clock()
        line = {"i": self._next, "t": now, "e": e, **fields}
        self._file.write(json.dumps(line, ensure_ascii=False, separators=(",", ":")) + "\n")
        self._next += 1
        return now
