"""What one group has applied, and what its callers and subscribers have seen."""

from __future__ import annotations

import enum
import itertools
import queue
import threading
from collections.abc import Hashable, Sequence
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple

import attrs

from consensus.errors import CommandFailed, Refused
from consensus.machines.timers.pending import Timer
from consensus.runtime.releases import Release
from consensus.runtime.restores import Restore
from consensus.testing.lifecycle.history import Violation
from consensus.testing.lifecycle.values import as_json, canonical, short
from consensus.types import Entry


class Answer(NamedTuple):
    """The result of a call, or the error that its method has raised."""

    text: str
    exact: Hashable
    json: Hashable | None = None
    """The result after JSON; None for an error, and for a result that JSON cannot encode."""
    is_error: bool = False
    alternative: Hashable = None
    """Another ``exact`` that a caller may receive."""
    value: Any = None
    """The result itself."""

    @classmethod
    def of(cls, value: Any) -> Answer:
        return cls(short(value), canonical(value), as_json(value), value=value)

    @classmethod
    def of_error(cls, error: BaseException) -> Answer:
        name = error.error if isinstance(error, CommandFailed) else type(error).__name__
        name = "Refused" if isinstance(error, Refused) else name
        return cls(f"{name} ({str(error)[:100]!a})", ("raised", name), is_error=True)

    def matches(self, expected: Answer) -> bool:
        """Compare a received answer with the model's. Callers that use JSON have no ``exact``."""
        if self.exact is not None:
            return self.exact in (expected.exact, expected.alternative)
        return self.json is None or expected.json is None or self.json == expected.json


class CallOutcome(enum.Enum):
    DROPPED = "dropped"
    UNKNOWN = "unknown"
    ACKNOWLEDGED = "acknowledged"


class Moment(NamedTuple):
    """A point in real time: its place among all moments, and the last index applied anywhere."""

    order: int
    last_index: int
    time: datetime


@attrs.define(eq=False)
class RecordedCall:
    """A command or query. Attempts with one idempotency key are one call."""

    machine: str
    method: str
    arguments: dict[str, Any]
    is_command: bool
    began: Moment
    is_linearizable: bool = True
    key: str | None = None
    via: str = ""
    ended: Moment | None = None
    """When the first answer arrived."""
    outcome: CallOutcome = CallOutcome.DROPPED
    answers: list[Answer] = attrs.Factory(list)
    error: str = ""

    def __str__(self) -> str:
        arguments = ", ".join(f"{name}={short(each)}" for name, each in self.arguments.items())
        return f"{self.machine}.{self.method}({arguments}){self.via and f' through {self.via}'}"


@attrs.define(eq=False)
class Subscription:
    """A watch of the query ``call``, or the machine's events if it has no method."""

    call: RecordedCall
    stream: Any
    may_end: Any
    """A function that tells whether all members which serve the stream have gone."""
    received: list[Answer] = attrs.Factory(list)
    positions: list[int] = attrs.Factory(list)
    error: BaseException | None = None


class Backup(NamedTuple):
    path: Path
    last_index: int
    began: Moment


@attrs.define
class Records:
    """The records of one group. A restored group begins with the log of its backup."""

    log: dict[int, tuple[str, Entry]] = attrs.Factory(dict)
    """The entries that machines have received, with the machine's name, by index."""
    first_index: int = 0
    last_index: int = 0
    upgraded_after: int | None = None
    """The last index that only earlier releases have applied; None until the upgrade."""
    releases: dict[int, Release] = attrs.Factory(dict)
    """The release of Raftyard that was active at each entry of a ``MethodMachine``."""
    classes: dict[int, list[type]] = attrs.Factory(dict)
    """The classes of the machines that have received each entry, in the order of time."""
    timer_runs: dict[int, Timer] = attrs.Factory(dict)
    """The entries that are runs of timers, and not calls."""
    switch_indexes: dict[int, int] = attrs.Factory(dict)
    """For each entry of a ``MethodMachine``, the index of the last step of a switch before it."""
    restores: dict[int, tuple[Restore, ...]] = attrs.Factory(dict)
    """For each such entry, the restores before it."""
    earlier_tokens: dict[str, int] = attrs.Factory(dict)
    earlier_positions: dict[str, set[int]] = attrs.Factory(dict)
    """By machine, the highest token and all positions of the groups that this one has replaced."""
    tokens: dict[str, int] = attrs.Factory(dict)
    positions: dict[str, set[int]] = attrs.Factory(dict)
    """The same for this group, at its last check."""
    paused_s: dict[int, float] = attrs.Factory(dict)
    """When the test first saw a member that was paused at an index."""
    skipped: set[int] = attrs.Factory(set)
    """The indexes of failed commands that the members could not decide about."""
    replaceable_skips: set[int] = attrs.Factory(set)
    """Those that were skipped again while no voter with the chosen state may have answered."""
    calls: list[RecordedCall] = attrs.Factory(list)
    subscriptions: list[Subscription] = attrs.Factory(list)
    backups: list[Backup] = attrs.Factory(list)
    violations: list[Violation] = attrs.Factory(list)
    """Found by other threads."""
    is_closed: threading.Event = attrs.Factory(threading.Event)
    """Set when the streams and the constant reader must end."""
    unread: queue.Queue[tuple[str, str]] | None = None
    """The members and machines that the constant reader reads next, once it has begun."""
    _orders: itertools.count[int] = attrs.Factory(itertools.count)
    _lock: threading.Lock = attrs.Factory(threading.Lock)

    def moment(self, time: datetime) -> Moment:
        with self._lock:
            return Moment(next(self._orders), self.last_index, time)

    def add_entries(self, machine: str, entries: Sequence[Entry]) -> None:
        with self._lock:
            for entry in entries:
                first = self.log.setdefault(entry.index, (machine, entry))
                self.last_index = max(self.last_index, entry.index)
                if first != (machine, entry):
                    details = f"{short(tuple(first[1]))} and {short(tuple(entry))}"
                    self.violations.append(Violation(1, "two entries at one index", details))

    def add_class(self, kind: type, entries: Sequence[Entry]) -> None:
        for entry in entries:
            self.classes.setdefault(entry.index, []).append(kind)

    def add_release(self, release: Release, entries: Sequence[Entry]) -> None:
        for entry in entries:
            if (first := self.releases.setdefault(entry.index, release)) != release:
                details = f"members have applied index {entry.index} as {first} and as {release}"
                self.violations.append(Violation(1, "two releases at one index", details))

    def restored(self, index: int) -> Records:
        """Return the records of a new group that begins with the state at ``index``."""
        log = {at: each for at, each in self.log.items() if at <= index}
        upgraded = None if self.upgraded_after is None else min(self.upgraded_after, index)
        releases = {at: each for at, each in self.releases.items() if at <= index}
        classes = {at: kinds for at, kinds in self.classes.items() if at <= index}
        timer_runs = {at: timer for at, timer in self.timer_runs.items() if at <= index}
        switches = {at: each for at, each in self.switch_indexes.items() if at <= index}
        new = Records(log, index, index, upgraded, releases, classes, timer_runs, switches)
        new.restores = {at: each for at, each in self.restores.items() if at <= index}
        for name, token in (*self.earlier_tokens.items(), *self.tokens.items()):
            new.earlier_tokens[name] = max(token, new.earlier_tokens.get(name, 0))
        for name, positions in (*self.earlier_positions.items(), *self.positions.items()):
            new.earlier_positions.setdefault(name, set()).update(positions)
        return new
